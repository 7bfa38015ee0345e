package corndogs

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Limit says how much tasks may take at once, or within a time, for all workers together. Tasks that must wait for it hold no worker, and use
// up no attempt.
type Limit struct {
	Name string
	// Amount is what tasks may take. 0 keeps that of a limit that exists, and -1 removes it. A limit without one can only be paused.
	Amount int64
	// Per is the length of any time within which they may take that. 0 means at once.
	Per time.Duration
	// By names up to 4 labels, the outermost first: each value has an amount of its own. Tasks without a value aren't counted.
	By []string
	// Queues are those whose tasks count; none means all.
	Queues []string
	// Unit is what is counted, as [Cost] and [Job.Used] say it. Without one, each attempt counts 1.
	Unit string
	// Amounts are exceptions, by [LimitKey]. 0 means no amount, and -1 removes the exception.
	Amounts map[string]int64
}

// LimitInfo is a limit, and what was taken of it.
type LimitInfo struct {
	Limit
	// IsPreparing says that it holds nothing yet, since tasks are still being sorted by its labels.
	IsPreparing bool
	// Uses are those of up to 100 keys: the paused ones first, then the fullest. Without By, they are the sum, and then each queue's.
	Uses []LimitUse
}

// LimitUse is what a key has taken of a limit.
type LimitUse struct {
	Key, Queue string
	// Reserved is what tasks hold now, and Spent what has not come back since.
	Amount, Reserved, Spent int64
	// Waiting is how many tasks wait for it.
	Waiting     int64
	PausedUntil time.Time
	PauseReason string
	// NextBack is when the next units come back, if that is known.
	NextBack time.Time
}

var keyEscapes = strings.NewReplacer("%", "%25", "/", "%2F")

// LimitKey is the key of the tasks whose labels have these values, in the order of [Limit.By].
func LimitKey(values ...string) string {
	escaped := make([]string, len(values))
	for at, value := range values {
		escaped[at] = keyEscapes.Replace(value)
	}
	return strings.Join(escaped, "/")
}

type limitMessage struct {
	Name    string              `json:"name"`
	Amount  *wire.Int           `json:"amount,omitempty"`
	Per     wire.Int            `json:"per,omitempty"`
	By      []string            `json:"by,omitempty"`
	Queues  []string            `json:"queues,omitempty"`
	Unit    string              `json:"unit,omitempty"`
	Amounts map[string]wire.Int `json:"amounts,omitempty"`
}

type limitsAnswer struct {
	Limits    []limitMessage
	Preparing []string
	Uses      []struct {
		Limit, Key, Queue, PauseReason                          string
		Amount, Reserved, Spent, Waiting, PausedUntil, NextBack wire.Int
	}
}

func (a *limitsAnswer) info(limit limitMessage) LimitInfo {
	info := LimitInfo{IsPreparing: slices.Contains(a.Preparing, limit.Name), Limit: Limit{
		Name: limit.Name, Per: limit.Per.Duration(), By: limit.By, Queues: limit.Queues, Unit: limit.Unit,
		Amounts: wire.Convert[int64](limit.Amounts),
	}}
	if limit.Amount != nil {
		info.Amount = int64(*limit.Amount)
	}
	for _, use := range a.Uses {
		if use.Limit == limit.Name {
			info.Uses = append(info.Uses, LimitUse{
				Key: use.Key, Queue: use.Queue, Amount: int64(use.Amount), Reserved: int64(use.Reserved), Spent: int64(use.Spent),
				Waiting: int64(use.Waiting), PausedUntil: use.PausedUntil.Time(), PauseReason: use.PauseReason, NextBack: use.NextBack.Time(),
			})
		}
	}
	return info
}

// SetLimit adds a limit, or changes the amounts of the one with this name. All else of a limit can't change, and may be left out then.
func (c *Client) SetLimit(ctx context.Context, limit Limit) error {
	if limit.Per > 0 && limit.Per < time.Millisecond {
		return errorf(ErrInvalid, "Per is %v: give it a unit, as in 60*time.Second", limit.Per)
	}
	message := limitMessage{
		Name: limit.Name, Per: wire.Seconds(limit.Per), By: limit.By, Queues: limit.Queues, Unit: limit.Unit,
		Amounts: wire.Convert[wire.Int](limit.Amounts),
	}
	// The server refuses other negative ones.
	if amount := wire.Int(limit.Amount); amount == -1 {
		message.Amount = new(wire.Int)
	} else if amount != 0 {
		message.Amount = &amount
	}
	return c.changeLimit(ctx, "SetLimit", limit.Name, fields{"limit": message})
}

// RemoveLimit removes a limit, or returns [ErrNotFound]. Its tasks are free at once.
func (c *Client) RemoveLimit(ctx context.Context, name string) error {
	return c.changeLimit(ctx, "SetLimit", name, fields{"limit": limitMessage{Name: name}, "remove": true})
}

// PauseLimit lets no worker have the tasks of one [LimitKey] for a while; with an empty key, none of the limit's. A longer pause stays.
// Handlers do the same by returning [Throttled].
func (c *Client) PauseLimit(ctx context.Context, name, key string, span time.Duration, reason string) error {
	if span <= 0 {
		return errorf(ErrInvalid, "the pause of a limit must be longer than nothing, got %v", span)
	}
	return c.changeLimit(ctx, "PauseLimit", name, fields{"name": name, "key": key, "pauseFor": wire.Seconds(span), "reason": reason})
}

// ResumeLimit ends the pause of one key; with an empty key, all pauses of the limit.
func (c *Client) ResumeLimit(ctx context.Context, name, key string) error {
	return c.changeLimit(ctx, "PauseLimit", name, fields{"name": name, "key": key})
}

func (c *Client) changeLimit(ctx context.Context, method, name string, request fields) error {
	var answer limitsAnswer
	err := c.change(ctx, method, request, &answer)
	if err == nil && len(answer.Limits) == 0 {
		return noLimit(name)
	}
	return err
}

func noLimit(name string) error {
	return errorf(ErrNotFound, "there is no limit %q", name)
}

// GetLimit returns a limit with what was taken of it, or [ErrNotFound].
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

// Limits returns all limits.
func (c *Client) Limits(ctx context.Context) ([]LimitInfo, error) {
	return c.limits(ctx, "")
}

func (c *Client) limits(ctx context.Context, name string) ([]LimitInfo, error) {
	var answer limitsAnswer
	if err := c.ask(ctx, "GetLimits", fields{"name": name, "maxKeys": 100}, &answer); err != nil {
		return nil, err
	}
	var all []LimitInfo
	for _, limit := range answer.Limits {
		all = append(all, answer.info(limit))
	}
	return all, nil
}
