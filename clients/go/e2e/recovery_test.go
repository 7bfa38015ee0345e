package e2e

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

var flow = corndogs.NewFunc[number, int64]("flow", corndogs.HandlesCancelStrictly())

// replayed runs a flow in place, and restarts it after each step.
func replayed(t *testing.T, handler func(context.Context, number) (int64, error), options ...corndogs.Option) (corndogs.Pending[int64], error) {
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) { flow.Handle(worker, handler) }, corndogs.InPlaceReplay())
	return flow.Submit(t.Context(), client, number{}, options...)
}

func TestAReplayedFailureMatchesItsOriginalCause(t *testing.T) {
	for _, options := range [][]corndogs.Option{nil, {corndogs.MaxAttempts(5)}} {
		calls := 0
		must(replayed(t, func(ctx context.Context, _ number) (int64, error) {
			_, err := corndogs.Step(ctx, "ship", func(context.Context) (int, error) {
				calls++
				return 0, corndogs.Dead(fmt.Errorf("shipping: %w", errNegative))
			}, options...)
			if !errors.Is(err, errNegative) || errors.Is(err, context.Canceled) {
				return 0, err
			}
			return 0, countStep(ctx, "refund", new(atomic.Int32))
		}, options...))(t)
		equal(t, calls, 1)
	}
}

func TestAFailedCompensationIsNotHiddenByTheCancellation(t *testing.T) {
	_, err := replayed(t, func(ctx context.Context, _ number) (int64, error) {
		return 0, errors.Join(corndogs.Sleep(ctx, "nap", time.Hour), errNegative)
	}, corndogs.InPlaceCancelAt(time.Minute))
	is(t, err, errNegative)
}

func TestACanceledFanOutShowsWhichChildrenCompleted(t *testing.T) {
	var failed *corndogs.ChildrenError
	task := must(replayed(t, func(ctx context.Context, in number) (int64, error) {
		if in.N > 0 {
			return in.N, corndogs.Sleep(ctx, "nap", time.Duration(in.N)*time.Hour)
		}
		_, err := corndogs.CallAll[int64](ctx, "pay", flow.With(number{1}), flow.With(number{3}))
		errors.As(err, &failed)
		return 0, err
	}, corndogs.InPlaceCancelAt(2*time.Hour)))(t)
	equal(t, []any{task.State, failed.Errs}, []any{corndogs.StateCanceled, []error{nil, corndogs.ErrCanceled}})
}

func TestANextTaskInheritsTheInboxAndTheParent(t *testing.T) {
	key, second := corndogs.Unique("chat"), corndogs.InPlaceMessageAt(0, "t", 20)
	task := must(replayed(t, func(ctx context.Context, in number) (int64, error) {
		if in.N == 0 {
			return flow.Call(ctx, "chat", number{1}, key, corndogs.InPlaceMessageAt(0, "t", 10), second)
		}
		value, err := corndogs.Receive[int64](ctx, "turn", "t", corndogs.Forever)
		if in.N > 1 {
			return in.N + value, err
		}
		corndogs.JobFrom(ctx).Next(flow.With(number{value}, key))
		return 0, err
	}))(t)
	equal(t, must(task.Result(t.Context()))(t), 30)
}

type generated string

func (g *generated) UnmarshalJSON(data []byte) error {
	err := json.Unmarshal(data, (*string)(g))
	if *g == "" {
		*g = generated(rand.Text())
	}
	return err
}

func TestGeneratedDefaultsAreTheSameInEveryReplay(t *testing.T) {
	seen := map[generated]bool{}
	must(replayed(t, func(ctx context.Context, _ number) (int64, error) {
		own, _ := corndogs.Step(ctx, "own", func(context.Context) (generated, error) { return "", nil })
		if sent, err := corndogs.Wait[generated](ctx, "sent", time.Hour); err == nil {
			seen[own+sent] = true
		}
		return 0, corndogs.Sleep(ctx, "nap", 0)
	}, corndogs.InPlaceSignalAt(0, "sent", "")))(t)
	equal(t, len(seen), 1)
}

func TestAStepThatStoppedForASiblingSavesNothing(t *testing.T) {
	_, err := replayed(t, func(ctx context.Context, _ number) (int64, error) {
		group, cancel := context.WithCancelCause(ctx)
		return corndogs.Step(group, "rows", func(ctx context.Context) (int64, error) {
			cancel(errNegative)
			<-ctx.Done()
			return 8, nil
		})
	})
	is(t, err, errNegative)
}

func TestALongStepCanEndItselfWhenItsKeyIsCanceled(t *testing.T) {
	ctx, client, begun := begin(t), corndogstest.Server(t), make(chan bool, 1)
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		flow.Handle(worker, func(ctx context.Context, _ number) (int64, error) {
			return corndogs.Step(ctx, "long", func(ctx context.Context) (int64, error) {
				for begun <- true; !corndogs.CancelRequested(ctx); time.Sleep(10 * time.Millisecond) {
					corndogs.JobFrom(ctx).Report(0, 0, "polling")
				}
				return 0, corndogs.ErrCanceled
			})
		})
	})
	task := must(flow.Submit(ctx, client, number{}, corndogs.Unique("one")))(t)
	receive(t, begun)
	is(t, client.CancelByKey(ctx, task.Queue, "one"), nil)
	contains(t, fmt.Sprint(client.Wait(ctx, task.UUID)), "is canceled")
	is(t, client.CancelByKey(ctx, task.Queue, "other"), corndogs.ErrNotFound)
}

type stamped struct{ id, text string }

func (s *stamped) UnmarshalJSON(data []byte) error {
	*s = stamped{rand.Text(), string(data)}
	return nil
}

func TestASignalThatCannotBeEncodedAgainKeepsItsValue(t *testing.T) {
	var sent stamped
	must(replayed(t, func(ctx context.Context, _ number) (_ int64, err error) {
		sent, err = corndogs.Wait[stamped](ctx, "sent", time.Hour)
		return 0, err
	}, corndogs.InPlaceSignalAt(0, "sent", 7)))(t)
	equal(t, sent.text, "7")
}

func TestANestedStepWithTheHandlersContextDefersTheCancellation(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		flow.Handle(worker, func(ctx context.Context, _ number) (int64, error) {
			return corndogs.Step(ctx, "outer", func(context.Context) (int64, error) {
				err := client.CancelByKey(ctx, corndogs.JobFrom(ctx).Task.Queue, "one")
				return 7, errors.Join(err, countStep(ctx, "inner", new(atomic.Int32)))
			})
		})
	})
	task := must(flow.Submit(ctx, client, number{}, corndogs.Unique("one")))(t)
	equal(t, must(task.Result(ctx))(t), 7)
}

type declinedError struct{ Code int }

func (e *declinedError) Error() string { return "declined" }

type opaqueError struct{ code int }

func (e opaqueError) Error() string { return "declined" }

// catching returns a handler that waits for two children if it recognizes the error of its step.
func catching(cause error, calls *atomic.Int32, recognizes func(error) bool) func(context.Context, number) (int64, error) {
	return func(ctx context.Context, in number) (int64, error) {
		if in.N > 0 {
			return in.N, nil
		}
		_, err := corndogs.Step(ctx, "charge", func(context.Context) (int, error) {
			calls.Add(1)
			return 0, cause
		})
		if !recognizes(err) {
			return 0, err
		}
		if _, err := flow.Call(ctx, "invoice", number{1}); err != nil {
			return 0, err
		}
		return flow.Call(ctx, "remind", number{2})
	}
}

func TestAReplayedFailureRestoresACauseWithoutAnotherCall(t *testing.T) {
	var calls atomic.Int32
	must(replayed(t, catching(fmt.Errorf("charging: %w", &declinedError{402}), &calls, func(err error) bool {
		var declined *declinedError
		return errors.As(err, &declined) && declined.Code == 402 && !errors.As(err, new(opaqueError))
	})))(t)
	equal(t, calls.Load(), 1)
}

func TestAStepRunsAgainIfItsHandlerReturnsACopyOfTheErrorThatItCaught(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	handler := catching(opaqueError{402}, new(atomic.Int32), func(err error) bool {
		var opaque opaqueError
		return errors.As(err, &opaque) && opaque.code == 402
	})
	corndogstest.Work(t, client, func(worker *corndogs.Worker) { flow.Handle(worker, handler) })
	equal(t, must(must(flow.Submit(ctx, client, number{}, corndogs.MaxAttempts(1)))(t).Result(ctx))(t), 2)
	must(replayed(t, handler))(t)
	must(replayed(t, catching(errNegative, new(atomic.Int32), func(err error) bool { return err == errNegative })))(t)
}

func TestAHandlerThatGivesUpAtAStepErrorDoesNotRepeatTheStep(t *testing.T) {
	for _, isTemporary := range []func(error) bool{
		func(err error) bool { return !errors.Is(err, corndogs.ErrStepFailed) },
		func(err error) bool { return !errors.As(err, new(*corndogs.StepError)) },
	} {
		var calls atomic.Int32
		is(t, errorOf(replayed(t, catching(opaqueError{402}, &calls, isTemporary))), corndogs.ErrStepFailed)
		equal(t, calls.Load(), 1)
	}
}
