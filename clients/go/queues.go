package corndogs

import (
	"context"
	"maps"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Unlimited removes a limit or a maximum. 0 is rejected instead, because it could mean "none"; to stop work, use a pause.
const Unlimited = -1

// QueueSetting is an argument of [Client.SetQueue]. [Unlimited] removes a limit, and a duration of 0 restores the
// default.
type QueueSetting struct {
	fields fields
	err    error
}

func setting(name string, value any) QueueSetting {
	return QueueSetting{fields: fields{name: value}}
}

// retention rejects a plain number, which is nanoseconds, and would delete everything.
func retention(name string, span time.Duration) QueueSetting {
	if span > 0 && span < time.Second {
		return QueueSetting{err: errorf(ErrInvalid, "%s is %v; specify a unit, as in 7*24*time.Hour", name, span)}
	}
	return setting(name, wire.Seconds(span))
}

// MaxInFlight sets the queue's concurrency limit: the maximum number of in-flight tasks across all workers.
func MaxInFlight(tasks int) QueueSetting {
	return setting("maxInFlight", wire.Int(tasks))
}

// MaxWaiting sets the maximum number of waiting tasks. Further submits fail with [ErrFull].
func MaxWaiting(tasks int) QueueSetting {
	return setting("maxWaiting", wire.Int(tasks))
}

// RateLimit lets all workers together start at most this many tasks in any period of the given length, which is rounded
// up to seconds.
func RateLimit(tasks int, per time.Duration) QueueSetting {
	return setting("rateLimit", fields{"amount": wire.Int(tasks), "per": wire.Seconds(per)})
}

// MaxClaimsPerSecond is a [RateLimit] whose period is one second.
func MaxClaimsPerSecond(claims int) QueueSetting {
	return setting("maxClaimsPerS", wire.Int(claims))
}

// GroupBy sets the [Label] whose value is a task's group, such as its customer. An empty label disables grouping.
func GroupBy(label string) QueueSetting {
	return setting("groupBy", label)
}

// MaxInFlightPerGroup sets the maximum number of in-flight tasks in each group.
func MaxInFlightPerGroup(tasks int) QueueSetting {
	return setting("maxInFlightPerGroup", wire.Int(tasks))
}

// MaxWaitingPerGroup is like [MaxWaiting], for each group.
func MaxWaitingPerGroup(tasks int) QueueSetting {
	return setting("maxWaitingPerGroup", wire.Int(tasks))
}

// Fair enables fair scheduling between groups, regardless of how many tasks each has.
func Fair(is bool) QueueSetting {
	return setting("fair", is)
}

// Weights sets the weights of groups in fair scheduling, from 1 to 1,000; the default is 1. Only the given groups
// change, and 0 removes a weight.
func Weights(weights map[string]int64) QueueSetting {
	if len(weights) == 0 {
		return QueueSetting{}
	}
	return setting("weights", wire.Convert[wire.Int](weights))
}

// OrderBy makes tasks with the same values of these labels run one at a time, in submission order. Without labels, it
// disables ordering. A task holds its key until it has finished, in every stage and while it is dead, except in a [Stage]
// with ReleasesKey.
func OrderBy(labels ...string) QueueSetting {
	if len(labels) == 0 {
		labels = []string{""}
	}
	return setting("orderBy", labels)
}

// DeadStopsOrder makes every dead task block the tasks behind it, even if it never held its key; see [OrderBy].
func DeadStopsOrder(does bool) QueueSetting {
	return setting("deadStopsOrder", does)
}

// DueOrder makes retries and scheduled tasks join the queue when they become due, instead of keeping the position of
// their submit.
func DueOrder(enabled bool) QueueSetting {
	return setting("dueOrder", enabled)
}

// Retention sets how long finished tasks stay in the archive.
func Retention(span time.Duration) QueueSetting {
	return retention("retention", span)
}

// MaxBytes sets the maximum size of a queue's unfinished and dead tasks, with their steps and messages. Further submits
// and messages fail with [ErrFull].
func MaxBytes(bytes int64) QueueSetting {
	return setting("maxBytes", wire.Int(bytes))
}

// DeadRetention sets how long dead tasks are kept before they are purged, or [Unlimited].
func DeadRetention(span time.Duration) QueueSetting {
	return retention("deadRetention", span)
}

// PayloadRetention sets how long finished tasks keep their payloads and step values. With a negative duration, they
// keep none, whatever the server's default. [Unlimited] is rejected.
func PayloadRetention(span time.Duration) QueueSetting {
	if span == Unlimited {
		return QueueSetting{err: errorf(ErrInvalid, "payloadRetention cannot be Unlimited; specify a duration, or -time.Second to keep no payloads")}
	}
	return retention("payloadRetention", span)
}

// AcceptableWait sets how long tasks may wait before a notification is sent. With a negative duration, any wait is
// acceptable.
func AcceptableWait(span time.Duration) QueueSetting {
	return setting("acceptableWait", wire.Seconds(span))
}

// QueueTimeLimit makes the server fail attempts that run for longer, even if their [TimeLimit] is longer. The handler's
// context then ends with a cause that matches [ErrTimeLimit] and [ErrLeaseLost].
func QueueTimeLimit(span time.Duration) QueueSetting {
	return setting("timeLimit", wire.Seconds(span))
}

// DefaultTimeout sets the timeout of tasks that are submitted without one. It is a lease duration, which a worker's
// [Lease] overrides, so it doesn't limit the run time.
func DefaultTimeout(span time.Duration) QueueSetting {
	return setting("defaultTimeout", wire.Seconds(span))
}

// DefaultClaimTimeout sets the lease duration if neither the claim nor the task has one. This library's workers always
// use their own [Lease].
func DefaultClaimTimeout(span time.Duration) QueueSetting {
	return setting("defaultClaimTimeout", wire.Seconds(span))
}

// DefaultMaxAttempts applies to tasks without [MaxAttempts].
func DefaultMaxAttempts(attempts int) QueueSetting {
	return setting("defaultMaxAttempts", wire.Int(attempts))
}

// DefaultBackoff applies to tasks without a [Backoff]. The zero value removes the setting.
func DefaultBackoff(backoff Backoff) QueueSetting {
	return setting("defaultRetryBackoff", backoff.message())
}

// SetQueue changes the given settings of a queue and keeps the others. Settings apply across all workers. The queue may
// be empty.
func (c *Client) SetQueue(ctx context.Context, queue string, settings ...QueueSetting) error {
	request := fields{"queue": queue}
	for _, given := range settings {
		if given.err != nil {
			return given.err
		}
		maps.Copy(request, given.fields)
	}
	return c.change(ctx, "SetQueue", request, &struct{}{})
}

// PauseQueue prevents the tasks of a queue from being claimed for the given duration, or until [Client.ResumeQueue] if
// it is 0. Submits still succeed.
func (c *Client) PauseQueue(ctx context.Context, queue string, span time.Duration, reason string) error {
	return c.SetQueue(ctx, queue, QueueSetting{fields: fields{"paused": true, "pauseFor": wire.Seconds(span), "pauseReason": reason}})
}

// ResumeQueue resumes a paused queue.
func (c *Client) ResumeQueue(ctx context.Context, queue string) error {
	return c.SetQueue(ctx, queue, QueueSetting{fields: fields{"paused": false}})
}

// QueueInfo holds a queue's current task counts and its settings.
type QueueInfo struct {
	// Waiting includes Delayed, but not dead tasks or joins that wait for their parts.
	Waiting, Delayed, InFlight int64
	// Statuses counts the live tasks by status.
	Statuses map[string]int64

	Paused      bool
	PausedUntil time.Time
	PauseReason string

	MaxInFlight, MaxWaiting, MaxClaimsPerSecond, MaxInFlightPerGroup, MaxWaitingPerGroup int

	GroupBy            string
	Fair               bool
	Weights            map[string]int64
	OrderBy            []string
	DeadStopsOrder     bool
	Retention          time.Duration
	DefaultMaxAttempts int
	DefaultBackoff     Backoff
	RateLimit          int
	RateLimitPer       time.Duration
	PayloadRetention   time.Duration
	MaxBytes           int64
	DeadRetention      time.Duration
	DueOrder           bool

	AcceptableWait, DefaultTimeout, DefaultClaimTimeout, TimeLimit time.Duration

	// Stages lists the stages that have settings of their own, ordered by name.
	Stages []Stage
}

// GetQueue returns a queue's statistics and settings. A queue that has never been used is reported as empty.
func (c *Client) GetQueue(ctx context.Context, queue string) (QueueInfo, error) {
	var answer struct {
		Figures struct {
			Waiting, Delayed, InFlight wire.Int
			Statuses                   map[string]wire.Int
		}
		Settings struct {
			Paused, Fair, DeadStopsOrder, DueOrder                         bool
			PauseReason, GroupBy                                           string
			MaxInFlight, MaxWaiting, MaxClaimsPerS, MaxInFlightPerGroup    wire.Int
			PausedUntil, Retention, DefaultMaxAttempts, MaxWaitingPerGroup wire.Int
			PayloadRetention, MaxBytes, DeadRetention                      wire.Int
			AcceptableWait, DefaultTimeout, DefaultClaimTimeout, TimeLimit wire.Int
			Weights                                                        map[string]wire.Int
			OrderBy                                                        []string
			DefaultRetryBackoff                                            *wire.Backoff
			RateLimit                                                      rateMessage
			Stages                                                         []stageMessage
		}
	}
	err := c.query(ctx, "GetQueue", fields{"queue": queue}, &answer)
	now, set := answer.Figures, answer.Settings
	maps.DeleteFunc(now.Statuses, func(_ string, count wire.Int) bool { return count == 0 })
	return QueueInfo{
		Waiting: int64(now.Waiting), Delayed: int64(now.Delayed), InFlight: int64(now.InFlight),
		Paused: set.Paused, PausedUntil: set.PausedUntil.Time(), PauseReason: set.PauseReason,
		MaxInFlight: int(set.MaxInFlight), MaxWaiting: int(set.MaxWaiting), MaxWaitingPerGroup: int(set.MaxWaitingPerGroup),
		MaxClaimsPerSecond: int(set.MaxClaimsPerS), MaxInFlightPerGroup: int(set.MaxInFlightPerGroup),
		GroupBy: set.GroupBy, Fair: set.Fair, Weights: wire.Convert[int64](set.Weights),
		OrderBy: set.OrderBy, DeadStopsOrder: set.DeadStopsOrder, Retention: set.Retention.Duration(),
		DefaultMaxAttempts: int(set.DefaultMaxAttempts), DefaultBackoff: backoffOf(set.DefaultRetryBackoff),
		RateLimit: int(set.RateLimit.Amount), RateLimitPer: set.RateLimit.Per.Duration(),
		PayloadRetention: set.PayloadRetention.Duration(), Statuses: wire.Convert[int64](now.Statuses),
		MaxBytes: int64(set.MaxBytes), DeadRetention: set.DeadRetention.Duration(), DueOrder: set.DueOrder,
		DefaultTimeout: set.DefaultTimeout.Duration(), DefaultClaimTimeout: set.DefaultClaimTimeout.Duration(),
		AcceptableWait: set.AcceptableWait.Duration(), TimeLimit: set.TimeLimit.Duration(), Stages: stagesOf(set.Stages),
	}, err
}

// QueueSize is the approximate size of a queue's data on each node.
type QueueSize struct {
	// StoredBytes is the size of each kind of data, such as "tasks" or "messages".
	StoredBytes map[string]int64
	// LiveBytes is the part that [MaxBytes] limits.
	LiveBytes int64
}

// GetQueueSize returns the bytes that a queue stores.
func (c *Client) GetQueueSize(ctx context.Context, queue string) (QueueSize, error) {
	var response struct {
		Figures struct {
			StoredBytes map[string]wire.Int
			LiveBytes   wire.Int
		}
	}
	err := c.query(ctx, "GetQueue", fields{"queue": queue}, &response)
	size := response.Figures
	return QueueSize{StoredBytes: wire.Convert[int64](size.StoredBytes), LiveBytes: int64(size.LiveBytes)}, err
}
