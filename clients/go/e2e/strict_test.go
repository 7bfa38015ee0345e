package e2e

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

var strict = corndogs.NewTask[number]("strict", corndogs.HandlesCancelStrictly())

// strictlyCanceled runs a handler that is canceled during its naps, and returns the sources of its values by name.
func strictlyCanceled(t *testing.T, handler func(context.Context) error, options ...corndogs.WorkerOption) map[string]string {
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		strict.Handle(worker, func(ctx context.Context, _ number) error { return handler(ctx) })
	}, options...)
	task := must(strict.Submit(t.Context(), client, number{}, corndogs.InPlaceCancelAt(time.Minute)))(t)
	equal(t, task.State, corndogs.StateCanceled)
	sources := map[string]string{}
	for _, step := range must(client.Steps(t.Context(), task.UUID))(t) {
		sources[step.Name] = step.Source
	}
	return sources
}

func failingStep(ctx context.Context, name string) error {
	return errorOf(corndogs.Step(ctx, name, func(context.Context) (int, error) { return 0, errNegative }, corndogs.MaxAttempts(1)))
}

func TestStrictRuleStartsOnlyUncancelableOperations(t *testing.T) {
	for _, options := range [][]corndogs.WorkerOption{nil, {corndogs.InPlaceReplay()}} {
		var calls atomic.Int32
		sources := strictlyCanceled(t, func(ctx context.Context) error {
			safe := corndogs.Uncancelable(ctx)
			return errors.Join(nap(ctx, 0), countStep(safe, "refund", &calls), corndogs.Publish(safe, "refunded", 1),
				countStep(ctx, "notify", &calls), corndogs.Publish(ctx, "shipped", 1), nap(ctx, 1), errorOf(corndogs.Patched(ctx, "patch")))
		}, options...)
		equal(t, sources, map[string]string{
			"nap-0": "canceled", "cancellation/branches": "worker", "refund": "worker", "refunded": "worker",
			"notify": "canceled", "shipped": "canceled", "nap-1": "canceled", "patch": "worker",
		})
		equal(t, calls.Load(), 1)
	}
}

// continuesAfterAFailure is canceled during a protected nap.
func continuesAfterAFailure(ctx context.Context) error {
	nap(corndogs.Uncancelable(ctx), 0)
	failingStep(corndogs.Uncancelable(ctx), "first")
	return countStep(ctx, "charge", new(atomic.Int32))
}

func TestStrictRuleIgnoresCaughtFailures(t *testing.T) {
	equal(t, strictlyCanceled(t, continuesAfterAFailure)["charge"], "canceled")
}

func TestStrictRuleSavesTheCancellationOfABranchWhoseContextHasEnded(t *testing.T) {
	sources := strictlyCanceled(t, func(ctx context.Context) error {
		var mu sync.Mutex
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		return both(func(n int) error {
			mu.Lock()
			defer mu.Unlock()
			err := nap(ctx, n)
			cancel(err)
			return err
		})
	})
	equal(t, []string{sources["nap-0"], sources["nap-1"]}, []string{"canceled", "canceled"})
}

func TestStrictRuleWaitsForTheLaterWaitsOfOtherBranches(t *testing.T) {
	var refunded atomic.Int32
	strictlyCanceled(t, func(ctx context.Context) error {
		return <-fanOut(2, func(n int) error {
			if err := nap(ctx, n); n == 0 {
				return err
			}
			return cmp.Or(nap(ctx, 2), countStep(corndogs.Uncancelable(ctx), "refund", &refunded))
		})
	})
	equal(t, refunded.Load(), 1)
}
