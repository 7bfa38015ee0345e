package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

func fanOut(width int, branch func(n int) error) <-chan error {
	errs := make(chan error, width)
	for n := range width {
		go func() { errs <- branch(n) }()
	}
	return errs
}

func TestAReplayOfAWideFanOutRepeatsNoStep(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	var calls atomic.Int32
	workOnNotes(t, client, func(ctx context.Context, _ number) (err error) {
		began, errs := time.Now(), fanOut(500, func(n int) error { return countStep(ctx, fmt.Sprint(n), &calls) })
		for range 500 {
			err = cmp.Or(err, <-errs)
		}
		t.Log("the fan-out took", time.Since(began))
		return cmp.Or(err, corndogs.Sleep(ctx, "nap", time.Second))
	})
	is(t, client.Wait(ctx, must(note.Submit(ctx, client, number{}))(t).UUID), nil)
	equal(t, calls.Load(), 500)
}

func TestCompensationsOutlastAHandlerThatCancelsItsGoroutines(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	var reserved, refunded, hidden atomic.Int32
	canceled := make(chan bool)
	branch := func(ctx context.Context, n int) error {
		_, err := corndogs.Step(ctx, fmt.Sprint("reserve-", n), func(context.Context) (bool, error) {
			reserved.Add(1)
			return <-canceled, nil
		})
		if err = cmp.Or(err, corndogs.Sleep(ctx, fmt.Sprint("nap-", n), time.Hour)); err != corndogs.ErrCanceled || n == 0 {
			return err
		}
		if <-ctx.Done(); countStep(ctx, fmt.Sprint("charge-", n), &hidden) != corndogs.ErrCanceled {
			hidden.Add(1)
		}
		ctx = corndogs.Uncancelable(ctx)
		return cmp.Or(corndogs.Sleep(ctx, fmt.Sprint("pause-", n), time.Second), countStep(ctx, fmt.Sprint("refund-", n), &refunded))
	}
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		flow.Handle(worker, func(ctx context.Context, _ number) (int64, error) {
			ctx, cancel := context.WithCancelCause(ctx)
			defer cancel(corndogs.ErrCanceled)
			return 0, <-fanOut(3, func(n int) error { return branch(ctx, n) })
		})
	})
	task := must(flow.Submit(ctx, client, number{}))(t)
	until(t, "all branches", func() bool { return reserved.Load() == 3 })
	is(t, client.Cancel(ctx, task.UUID), nil)
	close(canceled)
	contains(t, fmt.Sprint(client.Wait(ctx, task.UUID)), "is canceled")
	equal(t, []int32{refunded.Load(), hidden.Load()}, []int32{2, 0})
}

func TestATimeoutAbandonsNestedSteps(t *testing.T) {
	ctx, hung := begin(t), make(chan bool)
	defer close(hung)
	var quick atomic.Int32
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		note.Handle(worker, func(ctx context.Context, _ number) error {
			return errorOf(corndogs.Step(ctx, "outer", func(own context.Context) (bool, error) {
				countStep(own, "quick", &quick)
				return corndogs.Step(ctx, "hung", func(context.Context) (bool, error) { return <-hung, nil })
			}, corndogs.MaxAttempts(2), corndogs.TimeLimit(time.Second)))
		})
	})
	err, failed := errorOf(note.Submit(ctx, client, number{})), &corndogs.StepError{}
	is(t, err, context.DeadlineExceeded)
	errors.As(err, &failed)
	equal(t, []any{failed.ErrorType, failed.Count, quick.Load()}, []any{"TimeoutError", 2, int32(1)})
}

func TestAnUnknownWinnerIsReportedEvenIfTheErrorIsIgnored(t *testing.T) {
	_, err := replayed(t, func(ctx context.Context, _ number) (int64, error) {
		corndogs.First(ctx, "race", corndogs.OnTimer(fmt.Sprint("timer-", corndogs.JobFrom(ctx).Task.Attempt/3), time.Hour))
		return 0, nil
	})
	contains(t, fmt.Sprint(err), "no longer an alternative")
}

func TestAnInheritedSignalPrecedesALaterMessage(t *testing.T) {
	key, winner := corndogs.Unique("chat"), ""
	must(replayed(t, func(ctx context.Context, in number) (_ int64, err error) {
		if in.N == 0 {
			corndogs.JobFrom(ctx).Next(flow.With(number{1}, key))
			return 0, nil
		}
		winner, err = corndogs.First(ctx, "race", corndogs.OnMessage[int]("turn", "t", nil), corndogs.OnSignal[int]("done", nil))
		return 0, err
	}, key, corndogs.InPlaceSignalAt(0, "done", 1), corndogs.InPlaceMessageAt(0, "t", 2)))(t)
	equal(t, winner, "done")
}

func TestARaceMayRepeatAnAlternative(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	workOnNotes(t, client, func(ctx context.Context, _ number) error {
		return errorOf(corndogs.First(ctx, "race", corndogs.OnTimer("now", 0), corndogs.OnTimer("now", 0)))
	})
	is(t, client.Wait(ctx, must(note.Submit(ctx, client, number{}))(t).UUID), nil)
}
