package corndogs

import (
	"testing"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/memory"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

func TestBackoffWithoutCapOrAttemptsGetsTheDefaultCap(t *testing.T) {
	job := &Job{journal: steps.New(&memory.Task{}, &wire.Task{})}
	for want, options := range map[wire.Backoff][]Option{
		{Initial: 10, Cap: 3600, JitterPercent: 20}:   {Backoff{Initial: 10 * time.Second}},
		{Initial: 7200, Cap: 7200, JitterPercent: 50}: {Backoff{Initial: 2 * time.Hour, Jitter: 0.5}},
		{Initial: 10, Cap: 60}:                        {Backoff{Initial: 10 * time.Second, Cap: time.Minute}},
		{Initial: 10}:                                 {Backoff{Initial: 10 * time.Second}, MaxAttempts(25)},
	} {
		defined := defaults("test").with(options)
		fallback, _ := defined.fallbacks()
		if retry, _, err := job.stepPolicy(t.Context(), "step", options); err != nil || *retry.Backoff != want || fallback != want {
			t.Errorf("got %+v for a step and %+v as a fallback, want %+v (%v)", retry.Backoff, fallback, want, err)
		}
	}
}
