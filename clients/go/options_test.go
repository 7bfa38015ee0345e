package corndogs

import (
	"strings"
	"testing"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/memory"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

func TestStepBackoffWithoutCapGetsTheDefaultCap(t *testing.T) {
	job := &Job{journal: steps.New(&memory.Task{}, &wire.Task{})}
	for want, options := range map[wire.Backoff][]Option{
		{Initial: 10, Cap: 3600}:                      {Backoff{Initial: 10 * time.Second}},
		{Initial: 7200, Cap: 7200, JitterPercent: 50}: {Backoff{Initial: 2 * time.Hour, Jitter: 0.5}},
		{Initial: 10, Cap: 60}:                        {Backoff{Initial: 10 * time.Second, Cap: time.Minute}},
		{Initial: 20, Cap: 3600}:                      {Backoff{Initial: 20 * time.Second}, MaxAttempts(25)},
	} {
		if retry, _, err := job.stepPolicy(t.Context(), "step", options); err != nil || *retry.Backoff != want {
			t.Errorf("got %+v, want %+v (%v)", retry.Backoff, want, err)
		}
	}
}

// The server adds the cap.
func TestFallbackBackoffGetsNoDefaultCap(t *testing.T) {
	defined := defaults("test").with([]Option{Backoff{Initial: 10 * time.Second}})
	if fallback, _ := defined.fallbacks(); fallback != (wire.Backoff{Initial: 10}) {
		t.Errorf("got %+v", fallback)
	}
}

func TestDefinitionRejectsBackoffThatTheServerWouldReject(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for backoff, field := range map[Backoff]string{
		{Cap: time.Hour}:                          "Initial",
		{Initial: year + time.Second}:             "Initial",
		{Initial: time.Second, Cap: -time.Second}: "Cap",
		{Initial: time.Second, Cap: 2 * year}:     "Cap",
		{Initial: time.Second, Factor: 0.5}:       "Factor",
		{Initial: time.Second, Factor: 101}:       "Factor",
		{Initial: time.Second, Jitter: -0.1}:      "Jitter",
		{Initial: time.Second, Jitter: 20}:        "Jitter",
	} {
		func() {
			defer func() {
				if message, _ := recover().(string); !strings.Contains(message, "mail: Backoff."+field+" must") {
					t.Errorf("%+v: got the panic %q", backoff, message)
				}
			}()
			NewTask[None]("mail", backoff)
		}()
	}
	NewTask[None]("mail", Backoff{Initial: time.Millisecond, Factor: 1})
	NewTask[None]("mail", Backoff{Initial: year, Cap: year, Factor: 100, Jitter: 1})
}
