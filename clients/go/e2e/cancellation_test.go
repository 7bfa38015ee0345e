package e2e

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

// canceledInPlace runs a handler that is canceled during its naps. Its child, note, counts its calls.
func canceledInPlace(t *testing.T, handler func(context.Context) error) (notes int) {
	ctx, client := begin(t), corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		flow.Handle(worker, func(ctx context.Context, _ number) (int64, error) { return 0, handler(ctx) })
		note.Handle(worker, func(context.Context, number) error { notes++; return nil })
	})
	equal(t, must(flow.Submit(ctx, client, number{}, corndogs.InPlaceCancelAt(time.Minute)))(t).State, corndogs.StateCanceled)
	return notes
}

func nap(ctx context.Context, n int) error {
	return corndogs.Sleep(ctx, fmt.Sprint("nap-", n), time.Hour)
}

func both(branch func(n int) error) error {
	errs := fanOut(2, branch)
	return cmp.Or(<-errs, <-errs)
}

func TestAReusedUncancelableContextKeepsBranchesStopped(t *testing.T) {
	var protected, charged atomic.Int32
	canceledInPlace(t, func(ctx context.Context) error {
		safe := corndogs.Uncancelable(ctx)
		countStep(safe, "open", &protected)
		return both(func(n int) error {
			return cmp.Or(nap(ctx, n), countStep(safe, fmt.Sprint("refund-", n), &protected), countStep(ctx, fmt.Sprint("charge-", n), &charged))
		})
	})
	equal(t, []int32{protected.Load(), charged.Load()}, []int32{3, 0})
}

func TestAPoolThatCancelsItselfStaysStopped(t *testing.T) {
	var charged atomic.Int32
	canceledInPlace(t, func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return both(func(n int) error {
			nap(ctx, n)
			cancel()
			return countStep(ctx, fmt.Sprint("charge-", n), &charged)
		})
	})
	equal(t, charged.Load(), 0)
}

func TestUncancelableIgnoresOnlyTheTasksCancellation(t *testing.T) {
	for cause, want := range map[error]error{nil: context.Canceled, errNegative: errNegative, fmt.Errorf("nap: %w", corndogs.ErrCanceled): nil} {
		_, err := replayed(t, func(ctx context.Context, _ number) (int64, error) {
			ctx, cancel := context.WithCancelCause(ctx)
			defer cancel(nil)
			return corndogs.Step(corndogs.Uncancelable(ctx), "watch", func(ctx context.Context) (int64, error) {
				done := ctx.Done()
				if cancel(cause); ctx.Err() != nil {
					<-done
				}
				return 0, context.Cause(ctx)
			})
		})
		is(t, err, want)
	}
}

func TestASavedStepReturnsItsValueAfterASiblingHasFailed(t *testing.T) {
	var calls atomic.Int32
	must(replayed(t, func(ctx context.Context, _ number) (int64, error) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		if calls.Load() > 0 {
			cancel(errNegative)
		}
		defer countStep(ctx, "unsaved", &calls)
		return 0, countStep(ctx, "book", &calls)
	}))(t)
	equal(t, calls.Load(), 1)
}

func TestAnUncancelableChildOutlastsItsHandler(t *testing.T) {
	equal(t, canceledInPlace(t, func(ctx context.Context) error {
		return <-fanOut(2, func(n int) error {
			if err := nap(ctx, n); n == 0 {
				return err
			}
			return errorOf(corndogs.Call[corndogs.None](corndogs.Uncancelable(ctx), "refund", note.With(number{})))
		})
	}), 1)
}

func TestACancellationStopsAHandlerAfterItsUncancelableWork(t *testing.T) {
	var charged, shipped atomic.Int32
	canceledInPlace(t, func(ctx context.Context) error {
		other, safe := fanOut(1, func(n int) error { return nap(ctx, n) }), corndogs.Uncancelable(ctx)
		return cmp.Or(nap(safe, 1), countStep(safe, "charge", &charged), countStep(ctx, "ship", &shipped), <-other)
	})
	equal(t, []int32{charged.Load(), shipped.Load()}, []int32{1, 0})
}

func TestACancellationStopsABranchBehindAMutex(t *testing.T) {
	var charged, refunded atomic.Int32
	canceledInPlace(t, func(ctx context.Context) error {
		var mu sync.Mutex
		both(func(n int) error {
			mu.Lock()
			defer mu.Unlock()
			return cmp.Or(countStep(ctx, fmt.Sprint("charge-", n), &charged), nap(ctx, n))
		})
		return countStep(corndogs.Uncancelable(ctx), "refund", &refunded)
	})
	equal(t, []int32{charged.Load(), refunded.Load()}, []int32{1, 1})
}
