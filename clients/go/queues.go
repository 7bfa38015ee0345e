package corndogs

import (
	"context"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// QueueSetting is for [Client.SetQueue]. A setting of 0 means no limit, or the server's default.
type QueueSetting struct {
	fields fields
}

// MaxInFlight is how many tasks of the queue all workers together hold at once.
func MaxInFlight(tasks int) QueueSetting {
	return QueueSetting{fields{"maxInFlight": wire.Int(tasks)}}
}

// MaxWaiting is how many tasks may wait. Further submits fail with [ErrFull].
func MaxWaiting(tasks int) QueueSetting {
	return QueueSetting{fields{"maxWaiting": wire.Int(tasks)}}
}

// MaxClaimsPerSecond is how many tasks all workers together begin in a second.
func MaxClaimsPerSecond(claims int) QueueSetting {
	return QueueSetting{fields{"maxClaimsPerS": wire.Int(claims)}}
}

// GroupBy names the [Label] whose value is a task's group, such as its customer. An empty one removes the groups.
func GroupBy(label string) QueueSetting {
	return QueueSetting{fields{"groupBy": label}}
}

// MaxInFlightPerGroup is how many tasks of one group workers hold at once.
func MaxInFlightPerGroup(tasks int) QueueSetting {
	return QueueSetting{fields{"maxInFlightPerGroup": wire.Int(tasks)}}
}

// Fair lets the groups take turns, however many tasks each has.
func Fair(is bool) QueueSetting {
	return QueueSetting{fields{"fair": is}}
}

// Weights gives some groups more turns: 1 to 1,000, where all others have 1. It changes the given ones, and 0 removes one.
func Weights(weights map[string]int64) QueueSetting {
	if len(weights) == 0 {
		return QueueSetting{}
	}
	return QueueSetting{fields{"weights": wire.Convert[wire.Int](weights)}}
}

// OrderBy lets the tasks with the same values of these labels be worked on one at a time, in the order of their submits. Without any, it
// removes the order.
func OrderBy(labels ...string) QueueSetting {
	if len(labels) == 0 {
		labels = []string{""}
	}
	return QueueSetting{fields{"orderBy": labels}}
}

// DeadStopsOrder lets a dead task keep those behind it waiting, until somebody requeues or cancels it.
func DeadStopsOrder(does bool) QueueSetting {
	return QueueSetting{fields{"deadStopsOrder": does}}
}

// Retention is how long tasks stay in the archive once they are over.
func Retention(span time.Duration) QueueSetting {
	return QueueSetting{fields{"retention": wire.Seconds(span)}}
}

// DefaultMaxAttempts counts for tasks without [MaxAttempts].
func DefaultMaxAttempts(attempts int) QueueSetting {
	return QueueSetting{fields{"defaultMaxAttempts": wire.Int(attempts)}}
}

// DefaultBackoff counts for tasks without a [Backoff]. An empty one removes it.
func DefaultBackoff(backoff Backoff) QueueSetting {
	return QueueSetting{fields{"defaultRetryBackoff": backoff.message()}}
}

// SetQueue changes these settings of a queue, for all workers together, and keeps the others. The queue need not hold tasks.
func (c *Client) SetQueue(ctx context.Context, queue string, settings ...QueueSetting) error {
	request := fields{"queue": queue}
	for _, setting := range settings {
		for name, value := range setting.fields {
			request[name] = value
		}
	}
	return c.change(ctx, "SetQueue", request, &struct{}{})
}

// PauseQueue lets no worker have tasks of a queue for so long; with 0, until [Client.ResumeQueue]. Submits still work.
func (c *Client) PauseQueue(ctx context.Context, queue string, span time.Duration, reason string) error {
	return c.SetQueue(ctx, queue, QueueSetting{fields{"paused": true, "pauseFor": wire.Seconds(span), "pauseReason": reason}})
}

// ResumeQueue ends a pause.
func (c *Client) ResumeQueue(ctx context.Context, queue string) error {
	return c.SetQueue(ctx, queue, QueueSetting{fields{"paused": false}})
}

// QueueInfo is a queue's tasks now, and its settings.
type QueueInfo struct {
	// Waiting includes Delayed, but neither dead tasks, nor joins that wait for their parts.
	Waiting, Delayed, InFlight int64

	Paused      bool
	PausedUntil time.Time
	PauseReason string

	MaxInFlight, MaxWaiting, MaxClaimsPerSecond, MaxInFlightPerGroup int

	GroupBy            string
	Fair               bool
	Weights            map[string]int64
	OrderBy            []string
	DeadStopsOrder     bool
	Retention          time.Duration
	DefaultMaxAttempts int
	DefaultBackoff     Backoff
}

// GetQueue returns a queue's figures and settings. One that nobody has used is empty.
func (c *Client) GetQueue(ctx context.Context, queue string) (QueueInfo, error) {
	var answer struct {
		Figures  struct{ Waiting, Delayed, InFlight wire.Int }
		Settings struct {
			Paused, Fair, DeadStopsOrder                                bool
			PauseReason, GroupBy                                        string
			MaxInFlight, MaxWaiting, MaxClaimsPerS, MaxInFlightPerGroup wire.Int
			PausedUntil, Retention, DefaultMaxAttempts                  wire.Int
			Weights                                                     map[string]wire.Int
			OrderBy                                                     []string
			DefaultRetryBackoff                                         *wire.Backoff
		}
	}
	err := c.ask(ctx, "GetQueue", fields{"queue": queue}, &answer)
	now, set := answer.Figures, answer.Settings
	return QueueInfo{
		Waiting: int64(now.Waiting), Delayed: int64(now.Delayed), InFlight: int64(now.InFlight),
		Paused: set.Paused, PausedUntil: set.PausedUntil.Time(), PauseReason: set.PauseReason,
		MaxInFlight: int(set.MaxInFlight), MaxWaiting: int(set.MaxWaiting),
		MaxClaimsPerSecond: int(set.MaxClaimsPerS), MaxInFlightPerGroup: int(set.MaxInFlightPerGroup),
		GroupBy: set.GroupBy, Fair: set.Fair, Weights: wire.Convert[int64](set.Weights),
		OrderBy: set.OrderBy, DeadStopsOrder: set.DeadStopsOrder, Retention: set.Retention.Duration(),
		DefaultMaxAttempts: int(set.DefaultMaxAttempts), DefaultBackoff: backoffOf(set.DefaultRetryBackoff),
	}, err
}
