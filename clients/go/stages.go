package corndogs

import (
	"context"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Stage holds the settings of one stage of a queue. A zero field is not set, and [Client.SetStage] leaves it unchanged.
// Durations are rounded up to whole seconds.
type Stage struct {
	// Name is the state in which the stage's tasks wait.
	Name string
	// MaxAttempts and Backoff override the queue's retry policy, and the definition's.
	MaxAttempts int
	Backoff     Backoff
	// ClaimTimeout, TimeLimit and AcceptableWait override [DefaultClaimTimeout], [QueueTimeLimit] and [AcceptableWait].
	ClaimTimeout, TimeLimit, AcceptableWait time.Duration
	// MaxInFlight and RateLimit, which requires RateLimitPer, apply in addition to the queue's limits.
	MaxInFlight, RateLimit int
	RateLimitPer           time.Duration
	// A task that has waited for MaxWait moves to the state AfterMaxWait, by default [StateDead].
	MaxWait      time.Duration
	AfterMaxWait string
	// With ReleasesKey, tasks that wait in this stage hold no ordering key; see [OrderBy].
	ReleasesKey Switch
	// Clear makes [Client.SetStage] first remove all of the stage's settings.
	Clear bool
}

type stageMessage struct {
	Stage          string        `json:"stage"`
	MaxAttempts    wire.Int      `json:"maxAttempts,omitempty"`
	RetryBackoff   *wire.Backoff `json:"retryBackoff,omitempty"`
	ClaimTimeout   wire.Int      `json:"claimTimeout,omitempty"`
	TimeLimit      wire.Int      `json:"timeLimit,omitempty"`
	MaxInFlight    wire.Int      `json:"maxInFlight,omitempty"`
	RateLimit      *rateMessage  `json:"rateLimit,omitempty"`
	AcceptableWait wire.Int      `json:"acceptableWait,omitempty"`
	MaxWait        wire.Int      `json:"maxWait,omitempty"`
	AfterMaxWait   string        `json:"afterMaxWait,omitempty"`
	ReleasesKey    *bool         `json:"releasesKey,omitempty"`
	Clear          bool          `json:"clear,omitempty"`
}

type rateMessage struct {
	Amount wire.Int `json:"amount"`
	Per    wire.Int `json:"per"`
}

// SetStage changes the specified settings of one stage. [Unlimited] removes MaxAttempts, MaxInFlight, RateLimit or
// MaxWait; to remove another setting, use Clear.
func (c *Client) SetStage(ctx context.Context, queue string, stage Stage) error {
	// A plain number is nanoseconds, and would make every task dead.
	if stage.MaxWait > 0 && stage.MaxWait < time.Second {
		return errorf(ErrInvalid, "MaxWait is %v; specify a unit, as in 7*24*time.Hour", stage.MaxWait)
	}
	message := stageMessage{
		Stage: stage.Name, MaxAttempts: wire.Int(stage.MaxAttempts), MaxInFlight: wire.Int(stage.MaxInFlight),
		ClaimTimeout: wire.Seconds(stage.ClaimTimeout), TimeLimit: wire.Seconds(stage.TimeLimit),
		AcceptableWait: wire.Seconds(stage.AcceptableWait), MaxWait: wire.Seconds(stage.MaxWait),
		AfterMaxWait: stage.AfterMaxWait, ReleasesKey: stage.ReleasesKey.message(), Clear: stage.Clear,
	}
	if stage.Backoff != (Backoff{}) {
		message.RetryBackoff = stage.Backoff.message()
	}
	if stage.RateLimit != 0 || stage.RateLimitPer != 0 {
		message.RateLimit = &rateMessage{wire.Int(stage.RateLimit), wire.Seconds(stage.RateLimitPer)}
	}
	return c.SetQueue(ctx, queue, setting("stage", message))
}

func stagesOf(messages []stageMessage) (stages []Stage) {
	for _, set := range messages {
		stage := Stage{
			Name: set.Stage, MaxAttempts: int(set.MaxAttempts), Backoff: backoffOf(set.RetryBackoff),
			ClaimTimeout: set.ClaimTimeout.Duration(), TimeLimit: set.TimeLimit.Duration(),
			AcceptableWait: set.AcceptableWait.Duration(), MaxInFlight: int(set.MaxInFlight),
			MaxWait: set.MaxWait.Duration(), AfterMaxWait: set.AfterMaxWait, ReleasesKey: switchOf(set.ReleasesKey),
		}
		if set.RateLimit != nil {
			stage.RateLimit, stage.RateLimitPer = int(set.RateLimit.Amount), set.RateLimit.Per.Duration()
		}
		stages = append(stages, stage)
	}
	return stages
}
