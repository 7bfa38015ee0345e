package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

const collision = "used the same unique key"

var (
	orderKey = corndogs.Unique("order-7")
	triple   = corndogs.NewFunc[number, int64]("triple")
)

// defaultLog captures the log of in-place clients. Its test must not be parallel.
func defaultLog(t *testing.T) *logged {
	log, before := &logged{}, slog.Default()
	slog.SetDefault(log.logger())
	t.Cleanup(func() { slog.SetDefault(before) })
	return log
}

func ignore[A any](context.Context, A) error { return nil }

func TestCollidingSubmitsWarnOnceAndHaveNoResult(t *testing.T) {
	ctx, log := begin(t), &logged{}
	client := open(t, corndogs.Config{Logger: log.logger()}, corndogstest.Start(t))
	holder := must(double.Submit(ctx, client, number{1}, orderKey))(t)
	renamed := corndogs.NewFunc[number, int64]("twice", corndogs.Aliases("double"))
	friends := []corndogs.Pending[int64]{
		must(triple.Submit(ctx, client, number{}, orderKey, corndogs.SharesKey()))(t), must(renamed.Submit(ctx, client, number{}, orderKey))(t),
	}
	equal(t, log.count(collision), 0)

	colliding := must(triple.Submit(ctx, client, number{}, orderKey))(t)
	for range 2 {
		must(client.SubmitMany(ctx, note.With(number{}, orderKey)))(t)
		must(client.SendOrSubmit(ctx, sum.With(corndogs.None{}, orderKey), corndogs.Message{Topic: "t"}))(t)
	}
	equal(t, log.count(collision), 3)
	corndogstest.Work(t, client, arithmetic)
	is(t, errorOf(colliding.Result(ctx)), corndogs.ErrResultMissing)
	contains(t, errorOf(colliding.Result(ctx)).Error(), "triple", "double")
	for _, each := range append(friends, holder) {
		equal(t, must(each.Result(ctx))(t), 2)
	}
}

func TestCollidingTasksOfABatchHaveNoResult(t *testing.T) {
	ctx := begin(t)
	server := open(t, corndogs.Config{Logger: (&logged{}).logger()}, corndogstest.Start(t))
	for _, client := range []*corndogs.Client{server, corndogstest.InPlace(t, arithmetic)} {
		tasks := must(client.SubmitMany(ctx, double.With(number{1}, orderKey), triple.With(number{1}, orderKey), double.With(number{2})))(t)
		if client == server {
			corndogstest.Work(t, client, arithmetic)
		}
		is(t, errorOf(triple.Result(ctx, client, tasks[1].UUID)), corndogs.ErrResultMissing)
		equal(t, must(double.Result(ctx, client, tasks[0].UUID))(t), 2)
		// Without a collision, a definition only supplies the type.
		equal(t, must(triple.Result(ctx, client, tasks[2].UUID))(t), 4)
	}
}

type numbered struct{ ID int }

func (n numbered) TaskOptions() []corndogs.Option {
	return []corndogs.Option{corndogs.Unique(fmt.Sprint("order-", n.ID))}
}

type named struct{ ID string }

func (n *named) TaskOptions() []corndogs.Option { return []corndogs.Option{corndogs.Unique(n.ID)} }

type fragile struct{ IDs []string }

func (f fragile) TaskOptions() []corndogs.Option { return []corndogs.Option{corndogs.Unique(f.IDs[0])} }

func TestDefinitionsWithEqualKeysWarnAtStartup(t *testing.T) {
	log := defaultLog(t)
	corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		for _, suffix := range []string{"1", "2"} {
			corndogs.NewTask[number]("constant"+suffix, orderKey).Handle(worker, ignore)
			corndogs.NewTask[numbered]("template"+suffix).Handle(worker, ignore)
			corndogs.NewTask[*named]("field"+suffix).Handle(worker, ignore)
			corndogs.NewTask[fragile]("fragile"+suffix).Handle(worker, ignore)
			corndogs.NewTask[numbered]("shared"+suffix, corndogs.SharesKey()).Handle(worker, ignore)
			corndogs.NewTask[numbered]("apart"+suffix, corndogs.Queue(suffix)).Handle(worker, ignore)
		}
	})
	equal(t, log.count("have the same unique keys"), 3)
	equal(t, log.has("constant1 and constant2") && log.has("template1 and template2") && log.has("field1 and field2"), true)
}

func TestInPlaceWarnsAboutAKeyOfTwoFunctionsUnlessItIsPassedOn(t *testing.T) {
	ctx, log := t.Context(), defaultLog(t)
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		arithmetic(worker)
		note.Handle(worker, func(ctx context.Context, in number) error {
			corndogs.JobFrom(ctx).Next(double.With(in, orderKey))
			return nil
		})
	})
	must(note.Submit(ctx, client, number{}, orderKey))(t)
	equal(t, log.count("level=WARN"), 0)
	equal(t, must(sum.Submit(ctx, client, corndogs.None{}, orderKey))(t).Existing, false)
	equal(t, log.count(collision), 1)
}

func TestInPlaceGuardsTheKeyOfALiveTask(t *testing.T) {
	log := defaultLog(t)
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		arithmetic(worker)
		note.Handle(worker, func(ctx context.Context, in number) error {
			job := corndogs.JobFrom(ctx)
			own, _ := double.Submit(ctx, job.Client(), in, orderKey)
			if _, err := own.Result(ctx); !own.Existing || own.UUID != job.Task.UUID || err == nil {
				t.Errorf("got %+v, %v", own, err)
			}
			return errorOf(double.Call(ctx, "child", in, orderKey))
		})
	})
	contains(t, fmt.Sprint(errorOf(note.Submit(t.Context(), client, number{}, orderKey))), "whose result it would get")
	equal(t, log.count("note submitted double with its own task's unique key"), 1)
}

func TestInPlaceDuplicateWaitsForTheResultOfAConcurrentSubmit(t *testing.T) {
	ctx, began, proceed := begin(t), make(chan bool, 2), make(chan bool, 2)
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		double.Handle(worker, func(_ context.Context, in number) (int64, error) {
			if began <- true; in.N == 1 {
				<-proceed
			}
			return in.N, nil
		})
	})
	go double.Submit(ctx, client, number{1}, orderKey)
	receive(t, began)
	duplicate := must(double.Submit(ctx, client, number{2}, orderKey))(t)
	proceed <- true
	equal(t, must(duplicate.Result(ctx))(t), 1)
}

func TestBatchDeduplicatesKeysInPlaceAsOnAServer(t *testing.T) {
	ctx, server := begin(t), corndogstest.Server(t)
	corndogstest.Work(t, server, arithmetic)
	for _, client := range []*corndogs.Client{server, corndogstest.InPlace(t, arithmetic)} {
		join := must(client.Gather(ctx, sum.With(corndogs.None{}), double.With(number{1}, orderKey), double.With(number{10}, orderKey)))(t)
		equal(t, must(sum.Result(ctx, client, join.UUID))(t), 2)
		tasks := must(client.SubmitMany(ctx, double.With(number{1}, orderKey), double.With(number{2}, orderKey)))(t)
		equal(t, []any{tasks[1].UUID, tasks[1].Existing}, []any{tasks[0].UUID, true})
	}
}

func TestInPlaceWarnsAboutOptionsThatAServerTreatsDifferently(t *testing.T) {
	log, own := defaultLog(t), corndogs.UUID("0f8fad5b-d9cb-469f-a165-70867728950e")
	one := func(option corndogs.Option) []corndogs.Submission {
		return []corndogs.Submission{double.With(number{}, option)}
	}
	for warning, tasks := range map[string][]corndogs.Submission{
		"with an empty key":     one(corndogs.Replace("")),
		"the effect of Replace": one(corndogs.Debounce("k", 0)),
		"without Initial":       one(corndogs.Backoff{Cap: time.Hour}),
		"Before has no effect":  one(corndogs.Before("0f8fad5b-d9cb-469f-a165-70867728950e")),
		"not a valid uuid":      one(corndogs.UUID("charge-7")),
		"an unknown task":       one(corndogs.After("0f8fad5b-d9cb-469f-a165-70867728950e")),
		"ErrExists":             {double.With(number{1}, own), double.With(number{2}, own)},
		"each submit runs":      slices.Repeat(one(corndogs.Replace("k")), 2),
		"more than 1,000 tasks": slices.Repeat(one(corndogs.Priority(1)), 1001),
	} {
		must(corndogstest.InPlace(t, arithmetic).SubmitMany(t.Context(), tasks...))(t)
		if log.count(warning) != 1 {
			t.Errorf("the log lacks %q", warning)
		}
	}
	must(corndogstest.InPlace(t, nil).SubmitMany(t.Context(), slices.Repeat(one(orderKey), 2)...))(t)
	equal(t, log.count("would keep only one"), 1)
	is(t, errorOf(corndogstest.InPlace(t, arithmetic).SubmitMany(t.Context(), one(corndogs.MaxAttempts(-2))...)), corndogs.ErrInvalid)
}

func TestBatchHandlerThatHandlesCancellationsWarns(t *testing.T) {
	log := defaultLog(t)
	corndogstest.InPlace(t, func(worker *corndogs.Worker) { strict.HandleBatch(worker, corndogs.Batch{Size: 2}, ignore) })
	equal(t, log.count("cannot handle cancellations"), 1)
}

func TestLargeGatherWarnsUnlessItsAtomicityIsChosen(t *testing.T) {
	ctx, log, client := t.Context(), defaultLog(t), corndogstest.InPlace(t, nil)
	join, parts := sum.With(corndogs.None{}), slices.Repeat([]corndogs.Submission{double.With(number{})}, 1000)
	is(t, errorOf(client.GatherAtomic(ctx, join, parts...)), corndogs.ErrInvalid)
	must(client.GatherChunked(ctx, join, parts...))(t)
	must(client.Gather(ctx, join, parts[1:]...))(t)
	equal(t, log.count("level=WARN"), 0)
	must(client.Gather(ctx, join, parts...))(t)
	equal(t, log.count("not atomic"), 1)
}

func TestDefinitionThatSharesItsKeyWithAllStillListsItsAliases(t *testing.T) {
	renamed := corndogs.NewTask[number]("mail", corndogs.Aliases("send"), corndogs.SharesKey())
	task := must(renamed.Submit(begin(t), corndogs.OpenInPlace(nil), number{}, orderKey))(t)
	equal(t, task.Metadata["corndogs.shared_key"], "*,send")
}

func TestSubmitInPlaceDoesNotMergeIntoCanceledTask(t *testing.T) {
	publish, runs := corndogs.NewTask[number]("publish", corndogs.HandlesCancelStrictly(), orderKey), 0
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		publish.Handle(worker, func(ctx context.Context, _ number) error {
			runs++
			err := corndogs.Sleep(ctx, "review", 2*time.Hour)
			if errors.Is(err, corndogs.ErrCanceled) {
				_, err = publish.Submit(ctx, corndogs.JobFrom(ctx).Client(), number{2})
			}
			return err
		})
	})
	must(publish.Submit(begin(t), client, number{1}, corndogs.InPlaceCancelAt(time.Hour)))(t)
	equal(t, runs, 2)
}

func TestErrCanceledWithoutCancellationWarns(t *testing.T) {
	log := defaultLog(t)
	client := corndogstest.InPlace(t, func(worker *corndogs.Worker) {
		note.Handle(worker, func(context.Context, number) error { return corndogs.ErrCanceled })
	})
	is(t, errorOf(note.Submit(begin(t), client, number{})), corndogs.ErrCanceled)
	equal(t, log.count("wrap the error in Dead"), 1)
}

func TestStepDoesNotStartAfterItsAttemptHasEndedInAroundStep(t *testing.T) {
	ctx, client := begin(t), open(t, corndogs.Config{Logger: (&logged{}).logger()}, corndogstest.Start(t))
	waiting, hasRun := make(chan bool, 1), make(chan bool, 1)
	workOnNotes(t, client, func(ctx context.Context, _ number) error {
		ran := false
		_, err := corndogs.Step(ctx, "mail", func(context.Context) (bool, error) { ran = true; return true, nil })
		hasRun <- ran
		return err
	}, corndogs.AroundStep(func(ctx context.Context, _ string, next func(context.Context) error) error {
		waiting <- true
		<-ctx.Done()
		return next(ctx)
	}))
	task := must(note.Submit(ctx, client, number{}))(t)
	receive(t, waiting)
	equal(t, client.Cancel(ctx, task.UUID), nil)
	equal(t, receive(t, hasRun), false)
}
