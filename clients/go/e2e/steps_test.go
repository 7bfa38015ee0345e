package e2e

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

func countStep(ctx context.Context, name string, calls *atomic.Int32) error {
	return errorOf(corndogs.Step(ctx, name, func(context.Context) (int32, error) { return calls.Add(1), nil }))
}

func TestInPlaceReplaysRepeatTheHandlerButNotItsSteps(t *testing.T) {
	ctx := begin(t)
	var starts, calls atomic.Int32
	var seen []any
	var spans []string
	traced := corndogs.AroundStep(func(ctx context.Context, name string, next func(context.Context) error) error {
		spans = append(spans, name)
		return next(ctx)
	})
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		arithmetic(worker)
		note.Handle(worker, func(ctx context.Context, in number) error {
			starts.Add(1)
			err := countStep(ctx, "assess", &calls)
			approved, _ := corndogs.Wait[bool](ctx, "approved", corndogs.Forever)
			_, late := corndogs.Wait[bool](ctx, "never", time.Hour)
			results, dead := corndogs.CallAll[int64](ctx, "parts", double.With(number{-1}), double.With(in))
			winner, _ := corndogs.First(ctx, "race", corndogs.OnTimer("late", 2*time.Hour), corndogs.OnTimer("early", time.Hour))
			seen = []any{approved, errors.Is(late, corndogs.ErrWaitTimeout), results, errors.Is(dead, corndogs.ErrTaskFailed), winner}
			return err
		})
	}, corndogs.InPlaceSignal("approved", true), corndogs.InPlaceReplay(), traced)
	must(note.Submit(ctx, client, number{4}))(t)
	equal(t, seen, []any{true, true, []int64{0, 8}, true, "early"})
	equal(t, []any{starts.Load(), calls.Load(), spans}, []any{int32(6), int32(1), []string{"assess"}})
}

func TestMisusedStepsFailTheTaskEvenIfTheErrorIsIgnored(t *testing.T) {
	for says, misuse := range map[string]func(context.Context){
		"not a worker":          func(ctx context.Context) { countStep(ctx, "early", new(atomic.Int32)) },
		"not a timeout":         func(ctx context.Context) { corndogs.Sleep(ctx, "early", time.Hour) },
		"not a child":           func(ctx context.Context) { double.Call(ctx, "early", number{}) },
		"of type bool":          func(ctx context.Context) { corndogs.Wait[bool](ctx, "early", time.Hour) },
		"wait indefinitely":     func(ctx context.Context) { corndogs.Wait[bool](ctx, "other", corndogs.Forever) },
		"requires alternatives": func(ctx context.Context) { corndogs.First(ctx, "race") },
		"control characters":    func(ctx context.Context) { corndogs.Step[int](ctx, "a\n", nil) },
		"only the options":      func(ctx context.Context) { corndogs.Step[int](ctx, "a", nil, corndogs.Priority(1)) },
		"must be positive":      func(ctx context.Context) { corndogs.Step[int](ctx, "a", nil, corndogs.TimeLimit(0)) },
		"at most 1000 values": func(ctx context.Context) {
			for n := range 999 {
				countStep(ctx, fmt.Sprint(n), new(atomic.Int32))
			}
			corndogs.Step[int](ctx, "last", nil)
		},
		"NaN": func(ctx context.Context) {
			corndogs.Step(ctx, "rate", func(context.Context) (float64, error) { return math.NaN(), nil })
		},
		"inside a step": func(ctx context.Context) {
			corndogs.Step(ctx, "outer", func(ctx context.Context) (bool, error) { return corndogs.Wait[bool](ctx, "inner", time.Hour) })
		},
	} {
		client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
			note.Handle(worker, func(ctx context.Context, _ number) error {
				misuse(ctx)
				return nil
			})
		}, corndogs.InPlaceSignal[any]("early", nil))
		contains(t, fmt.Sprint(errorOf(note.Submit(t.Context(), client, number{}))), says)
	}
}

func TestRequeueFromAStepRepeatsOnlyTheLaterSteps(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	var first, second atomic.Int32
	workOnNotes(t, client, func(ctx context.Context, _ number) error {
		return corndogs.Dead(errors.Join(countStep(ctx, "first", &first), countStep(ctx, "second", &second)))
	})
	task := must(note.Submit(ctx, client, number{}))(t)
	is(t, client.Wait(ctx, task.UUID), corndogs.ErrTaskFailed)
	equal(t, must(client.RequeueFromStep(ctx, corndogs.Filter{UUID: task.UUID}, "second"))(t), 1)
	is(t, client.Wait(ctx, task.UUID), corndogs.ErrTaskFailed)
	equal(t, []int32{first.Load(), second.Load()}, []int32{1, 2})
}

func TestASuspensionReportsTheUsageSoFar(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	is(t, client.SetLimit(ctx, corndogs.Limit{Name: "tokens", Amount: 1000, Per: time.Hour, Unit: "tokens"}), nil)
	workOnNotes(t, client, func(ctx context.Context, _ number) error {
		corndogs.JobFrom(ctx).Used("tokens", 30)
		return corndogs.Sleep(ctx, "nap", time.Hour)
	})
	must(note.Submit(ctx, client, number{}, corndogs.Cost("tokens", 500)))(t)
	until(t, "the usage", func() bool { return must(client.GetLimitUse(ctx, "tokens", ""))(t).Spent == 30 })
}

func TestASignalCanTakePartInSeveralRaces(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	race := func(ctx context.Context, name string) error {
		return errorOf(corndogs.First(ctx, name, corndogs.OnSignal[bool]("approved", nil), corndogs.OnTimer(name+"-timer", time.Second)))
	}
	workOnNotes(t, client, func(ctx context.Context, _ number) error {
		concurrent := make(chan error)
		go func() { concurrent <- race(ctx, "left") }()
		return errors.Join(race(ctx, "right"), <-concurrent)
	})
	is(t, client.Wait(ctx, must(note.Submit(ctx, client, number{}))(t).UUID), nil)
}

func TestNextInsideAStepSubmitsItsTask(t *testing.T) {
	runs := 0
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		note.Handle(worker, func(ctx context.Context, _ number) error {
			return errorOf(corndogs.Step(ctx, "chain", func(ctx context.Context) (bool, error) {
				if runs++; runs == 1 {
					corndogs.JobFrom(ctx).Next(note.With(number{}))
				}
				return true, nil
			}))
		})
	})
	must(note.Submit(t.Context(), client, number{}))(t)
	equal(t, runs, 2)
}
