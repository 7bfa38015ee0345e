package corndogs

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Limit is a concurrency limit, rate limit or quota, which applies across all workers. Tasks that wait for capacity
// occupy no worker and use no attempts.
type Limit struct {
	Name string
	// Amount is the capacity. With [Unlimited], only overrides, tiers and pauses apply. 0 keeps the current amount if
	// one of the fields from Amounts on is set, and is rejected otherwise.
	Amount int64
	// Per is the time window of a rate limit: tasks may use Amount within any such window. 0 limits concurrent use.
	Per time.Duration
	// By lists up to 4 labels, outermost first; each value gets its own amount.
	By []string
	// Queues lists the queues to which the limit applies; nil means all.
	Queues []string
	// Stage restricts the limit to the claims from this stage of its Queues.
	Stage string
	// Unit is the unit that is counted, as passed to [Cost] and [Job.Used]. Without one, each attempt counts as 1.
	Unit string
	// Amounts overrides Amount per [LimitKey]; -1 removes the override. 0 is valid only for UnlimitedKeys.
	Amounts map[string]int64
	// Tiers is like Amounts, for patterns in which an asterisk replaces whole values, such as "*/paid".
	Tiers map[string]int64
	// UnlimitedKeys and UnlimitedTiers are exempt from Amount. A [LimitInfo] also has them in Amounts and Tiers, with 0.
	UnlimitedKeys, UnlimitedTiers []string
	// Smooth spreads claims evenly over Per, instead of allowing the whole amount in one burst.
	Smooth Switch
	// CountFromEnd starts each claim's window when its attempt ends, so that an external API never sees more than Amount.
	CountFromEnd Switch
}

// Switch turns a setting [On] or [Off]. The zero value keeps the current setting, and is reported for one that is off.
type Switch int8

// The values of a [Switch].
const (
	On  Switch = 1
	Off Switch = -1
)

func (s Switch) message() *bool {
	if isOn := s == On; s != 0 {
		return &isOn
	}
	return nil
}

func switchOf(isOn *bool) Switch {
	if isOn != nil && *isOn {
		return On
	}
	return 0
}

// LimitInfo is a limit and its current usage.
type LimitInfo struct {
	Limit
	// IsPreparing means that the limit is not enforced yet, because existing tasks are still being indexed by its
	// labels.
	IsPreparing bool
	// Uses is the usage of up to 100 keys: paused keys first, then by highest usage. Without By, it is the total,
	// followed by the usage of each queue.
	Uses []LimitUse
	// MissingLabel and MissingCost count the recent claims that the limit ignored, because their tasks lacked one of
	// its labels or a [Cost] in its unit. That often indicates a misspelling.
	MissingLabel, MissingCost int64
}

// LimitUse is one key's usage of a limit.
type LimitUse struct {
	Key, Queue string
	// Reserved is held by in-flight tasks. Spent was consumed and has not been released yet.
	Amount, Reserved, Spent int64
	// Waiting is the number of tasks that are waiting for capacity.
	Waiting     int64
	PausedUntil time.Time
	PauseReason string
	// NextBack is when the next units will be released, if known.
	NextBack time.Time
	// BlockedUUID is the first task that this limit is blocking, if any.
	BlockedUUID string
	// OversizedUUID is a waiting task that can never run, because its cost, OversizedCost, exceeds Amount.
	OversizedUUID string
	OversizedCost int64
}

var keyEscapes = strings.NewReplacer("%", "%25", "/", "%2F")

// LimitKey returns the key of the tasks whose labels have these values, in the order of [Limit.By].
func LimitKey(values ...string) string {
	escaped := make([]string, len(values))
	for at, value := range values {
		escaped[at] = keyEscapes.Replace(value)
	}
	return strings.Join(escaped, "/")
}

type limitMessage struct {
	Name         string              `json:"name"`
	Amount       *wire.Int           `json:"amount,omitempty"`
	Per          wire.Int            `json:"per,omitempty"`
	By           []string            `json:"by,omitempty"`
	Queues       []string            `json:"queues,omitempty"`
	Stage        string              `json:"stage,omitempty"`
	Unit         string              `json:"unit,omitempty"`
	Amounts      map[string]wire.Int `json:"amounts,omitempty"`
	Tiers        map[string]wire.Int `json:"tiers,omitempty"`
	Smooth       *bool               `json:"smooth,omitempty"`
	CountFromEnd *bool               `json:"countFromEnd,omitempty"`

	UnlimitedKeys  []string `json:"unlimitedKeys,omitempty"`
	UnlimitedTiers []string `json:"unlimitedTiers,omitempty"`
}

type limitsResponse struct {
	Limits    []limitMessage
	Preparing []string
	Uses      []struct {
		Limit, Key, Queue, PauseReason, FirstUUID, OversizedUUID                string
		Amount, Reserved, Spent, Waiting, PausedUntil, NextBack, OversizedNeeds wire.Int
	}
	Uncounted []struct {
		Limit                   string
		MissingKey, MissingCost wire.Int
	}
}

func (a *limitsResponse) info(limit limitMessage) LimitInfo {
	info := LimitInfo{IsPreparing: slices.Contains(a.Preparing, limit.Name), Limit: Limit{
		Name: limit.Name, Per: limit.Per.Duration(), By: limit.By, Queues: limit.Queues, Stage: limit.Stage, Unit: limit.Unit,
		Amounts: wire.Convert[int64](limit.Amounts), Tiers: wire.Convert[int64](limit.Tiers),
		UnlimitedKeys: limit.UnlimitedKeys, UnlimitedTiers: limit.UnlimitedTiers,
		Smooth: switchOf(limit.Smooth), CountFromEnd: switchOf(limit.CountFromEnd),
	}}
	for _, claims := range a.Uncounted {
		if claims.Limit == limit.Name {
			info.MissingLabel, info.MissingCost = int64(claims.MissingKey), int64(claims.MissingCost)
		}
	}
	if limit.Amount != nil {
		info.Amount = int64(*limit.Amount)
	}
	for _, use := range a.Uses {
		if use.Limit == limit.Name {
			info.Uses = append(info.Uses, LimitUse{
				Key: use.Key, Queue: use.Queue, Amount: int64(use.Amount), Reserved: int64(use.Reserved), Spent: int64(use.Spent),
				Waiting: int64(use.Waiting), PausedUntil: use.PausedUntil.Time(), PauseReason: use.PauseReason, NextBack: use.NextBack.Time(),
				BlockedUUID: use.FirstUUID, OversizedUUID: use.OversizedUUID, OversizedCost: int64(use.OversizedNeeds),
			})
		}
	}
	return info
}

// SetLimit creates a limit, or changes the specified fields of the limit with this name. By, Unit, Per and Stage
// can't be changed, and may be omitted.
func (c *Client) SetLimit(ctx context.Context, limit Limit) error {
	if limit.Per > 0 && limit.Per < time.Millisecond {
		return errorf(ErrInvalid, "Per is %v; specify a unit, as in 60*time.Second", limit.Per)
	}
	if limit.Queues != nil && len(limit.Queues) == 0 {
		return errorf(ErrInvalid, "Queues is empty; use nil to cover all queues")
	}
	entries := len(limit.Amounts) + len(limit.Tiers) + len(limit.UnlimitedKeys) + len(limit.UnlimitedTiers)
	if limit.Amount == 0 && entries == 0 && limit.Smooth == 0 && limit.CountFromEnd == 0 {
		return errorf(ErrInvalid, "Amount must not be 0; to keep the amount, pass its current value; to stop work, use PauseLimit; for no limit, use Unlimited")
	}
	message := limitMessage{
		Name: limit.Name, Per: wire.Seconds(limit.Per), By: limit.By, Queues: limit.Queues, Stage: limit.Stage, Unit: limit.Unit,
		Amounts: wire.Convert[wire.Int](limit.Amounts), Tiers: wire.Convert[wire.Int](limit.Tiers),
		UnlimitedKeys: limit.UnlimitedKeys, UnlimitedTiers: limit.UnlimitedTiers,
		Smooth: limit.Smooth.message(), CountFromEnd: limit.CountFromEnd.message(),
	}
	if limit.Per%time.Second > 0 {
		c.log().Warn("the limit's period is rounded up to whole seconds", "limit", limit.Name, "from", limit.Per, "to", message.Per.Duration())
	}
	if amount := wire.Int(limit.Amount); amount != 0 {
		message.Amount = &amount
	}
	return c.changeLimit(ctx, "SetLimit", limit.Name, fields{"limit": message})
}

// RemoveLimit removes a limit, which immediately unblocks its tasks, or returns [ErrNotFound].
func (c *Client) RemoveLimit(ctx context.Context, name string) error {
	return c.changeLimit(ctx, "SetLimit", name, fields{"limit": limitMessage{Name: name}, "remove": true})
}

// PauseLimit prevents the tasks of one [LimitKey] from being claimed for the given duration, or [Forever]. An empty key
// pauses the whole limit. A longer existing pause is kept. Handlers can do the same by returning [Throttled].
func (c *Client) PauseLimit(ctx context.Context, name, key string, span time.Duration, reason string) error {
	if span <= 0 {
		return errorf(ErrInvalid, "the pause duration of a limit must be greater than zero, got %v", span)
	}
	if span == Forever {
		span = -time.Second
	}
	return c.changeLimit(ctx, "PauseLimit", name, fields{"name": name, "key": key, "pauseFor": wire.Seconds(span), "reason": reason})
}

// ResumeLimit ends the pause of one key; with an empty key, the pause of the whole limit, which leaves keys paused.
func (c *Client) ResumeLimit(ctx context.Context, name, key string) error {
	return c.changeLimit(ctx, "PauseLimit", name, fields{"name": name, "key": key})
}

// ResumeAllLimitKeys ends the pause of the whole limit, and the pauses of all its keys.
func (c *Client) ResumeAllLimitKeys(ctx context.Context, name string) error {
	return c.changeLimit(ctx, "PauseLimit", name, fields{"name": name, "allKeys": true})
}

func (c *Client) changeLimit(ctx context.Context, method, name string, request fields) error {
	var answer limitsResponse
	err := c.change(ctx, method, request, &answer)
	if err == nil && len(answer.Limits) == 0 {
		return noLimit(name)
	}
	return err
}

func noLimit(name string) error {
	return errorf(ErrNotFound, "no such limit %q", name)
}

// GetLimit returns a limit and its usage, or [ErrNotFound].
func (c *Client) GetLimit(ctx context.Context, name string) (LimitInfo, error) {
	found, err := c.limits(ctx, name)
	if err != nil {
		return LimitInfo{}, err
	}
	if len(found) == 0 || name == "" {
		return LimitInfo{}, noLimit(name)
	}
	return found[0], nil
}

// GetLimitUse returns the usage of exactly one [LimitKey], even if it has used nothing, or [ErrNotFound] if there is no
// such limit.
func (c *Client) GetLimitUse(ctx context.Context, name, key string) (LimitUse, error) {
	var response limitsResponse
	err := c.query(ctx, "GetLimits", fields{"name": name, "key": key, "maxKeys": 1}, &response)
	if err != nil || len(response.Limits) == 0 || name == "" {
		return LimitUse{}, cmp.Or(err, noLimit(name))
	}
	limit := response.info(response.Limits[0])
	if at := slices.IndexFunc(limit.Uses, func(use LimitUse) bool { return use.Key == key }); at >= 0 {
		return limit.Uses[at], nil
	}
	if amount, isOverridden := limit.Amounts[key]; isOverridden {
		limit.Amount = amount
	}
	return LimitUse{Key: key, Amount: limit.Amount}, nil
}

// Limits returns all limits.
func (c *Client) Limits(ctx context.Context) ([]LimitInfo, error) {
	return c.limits(ctx, "")
}

func (c *Client) limits(ctx context.Context, name string) ([]LimitInfo, error) {
	var answer limitsResponse
	if err := c.query(ctx, "GetLimits", fields{"name": name, "maxKeys": 100}, &answer); err != nil {
		return nil, err
	}
	var all []LimitInfo
	for _, limit := range answer.Limits {
		all = append(all, answer.info(limit))
	}
	return all, nil
}
