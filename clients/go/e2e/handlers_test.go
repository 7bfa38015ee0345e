package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"runtime"
	"strings"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

// secretive doesn't tell its cause.
type secretive struct{ error }

func (secretive) Error() string   { return "no mail" }
func (s secretive) Unwrap() error { return s.error }

func TestEveryWayToFailSaysWhy(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	ways := []struct {
		fail        func() error
		state, says string
	}{
		{func() error { return secretive{errors.New("no route")} }, corndogs.StateWaiting, "no mail: no route"},
		{func() error { return errors.New("odd \xff\x00 bytes") }, corndogs.StateWaiting, "odd \uFFFD"},
		{func() error { panic("no more") }, corndogs.StateWaiting, "panic: no more, at "},
		{func() error { *(*int)(nil) = 1; return nil }, corndogs.StateWaiting, "handlers_test.go:"},
		{func() error { runtime.Goexit(); return nil }, corndogs.StateWaiting, "Goexit"},
		{func() error { return (*fs.PathError)(nil) }, corndogs.StateWaiting, "nil"},
		{func() error { return context.Canceled }, corndogs.StateWaiting, "context canceled"},
		{func() error { return corndogs.RetryAfter(math.MaxInt64, nil) }, corndogs.StateWaiting, "requested a retry"},
		{func() error { return corndogs.Throttled(time.Hour, nil, strings.Repeat("x", 300)) }, corndogs.StateWaiting, "too many"},
		{func() error { return corndogs.Dead(nil) }, corndogs.StateDead, "marked the task as dead"},
		{func() error { return errors.Join(errNegative, corndogs.Dead(nil)) }, corndogs.StateDead, "negative"},
	}
	workOnNotes(t, client, func(_ context.Context, in number) error { return ways[in.N].fail() }, corndogs.Concurrency(1))
	for at, way := range ways {
		task := failedOnce(t, client, must(note.Submit(ctx, client, number{int64(at)}, corndogs.Backoff{Initial: time.Hour}))(t).UUID)
		contains(t, task.LastError, way.says)
		equal(t, task.State, way.state)
	}
}

func TestRetryAfterCountsAndNotTriedDoesNot(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	workOnNotes(t, client, func(_ context.Context, in number) error {
		if in.N == 0 {
			return corndogs.NotTried(90*time.Second+time.Millisecond, errNegative)
		}
		return corndogs.RetryAfter(time.Hour, errNegative)
	})
	task := failedOnce(t, client, must(note.Submit(ctx, client, number{0}, corndogs.MaxAttempts(1)))(t).UUID)
	equal(t, task.NotBefore.Sub(task.Updated), 91*time.Second)
	equal(t, failedOnce(t, client, must(note.Submit(ctx, client, number{1}, corndogs.MaxAttempts(1)))(t).UUID).State, corndogs.StateDead)
}

func TestTasksOfOtherVersionsGoBack(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	renamed := corndogs.NewTask[number]("renamed", corndogs.Aliases("note"))
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		renamed.Handle(worker, func(context.Context, number) error { return nil })
	})
	is(t, client.Wait(ctx, must(note.Submit(ctx, client, number{}))(t).UUID), nil)
	for says, task := range map[string]corndogs.Submission{
		`no function "double"`: double.With(number{}, corndogs.MaxAttempts(1)),
		`unknown field "id"`:   corndogs.NewTask[order]("note").With(order{}, corndogs.MaxAttempts(1)),
		"invalid character":    corndogs.NewTask[corndogs.Raw]("note").With(corndogs.Raw("hello"), corndogs.MaxAttempts(1)),
	} {
		back := failedOnce(t, client, must(client.Submit(ctx, task))(t).UUID)
		contains(t, back.LastError, says)
		equal(t, back.State, corndogs.StateWaiting)
	}
}

func TestNextTasksComeOnceAndOnlyWithTheCompletion(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		arithmetic(worker)
		note.Handle(worker, func(ctx context.Context, _ number) error {
			job := corndogs.JobFrom(ctx)
			job.Next(double.With(number{10}))
			job.Gather(sum.With(corndogs.None{}), double.With(number{1}), double.With(number{2}))
			if job.Task.Attempt == 1 {
				return errNegative
			}
			return nil
		})
	})
	trace := "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	must(note.Submit(ctx, client, number{}, corndogs.InRun("r"), corndogs.Label("traceparent", trace)))(t)
	equal(t, must(client.WaitRun(ctx, "r"))(t), corndogs.RunInfo{IsOver: true, Submitted: 5, Completed: 5})
	join := corndogstest.Tasks(t, client, corndogs.Filter{Function: "sum"})[0]
	equal(t, must(sum.Result(ctx, client, join.UUID))(t), 6)
	contains(t, join.Metadata["traceparent"], trace[:36])
}

func TestNextTasksThatCanNeverBeSubmittedMakeTheTaskDead(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t, "--max-payload", "512KiB", "--max-message", "1MiB")
	noJoin := must(note.Submit(ctx, client, number{}, corndogs.Queue("other")))(t)
	large := corndogs.NewTask[corndogs.Raw]("large").With(make(corndogs.Raw, 400<<10))
	ways := []struct {
		next []corndogs.Submission
		says string
	}{
		{[]corndogs.Submission{note.With(number{}, corndogs.Queue(strings.Repeat("x", 256)))}, "queue"},
		{[]corndogs.Submission{corndogs.NewTask[int]("int").With(1)}, "struct or a map"},
		{[]corndogs.Submission{large, large, large}, "at most"},
		{[]corndogs.Submission{note.With(number{}, corndogs.Before(noJoin.UUID))}, "rejected the completion"},
	}
	workOnNotes(t, client, func(ctx context.Context, in number) error {
		corndogs.JobFrom(ctx).Next(ways[in.N].next...)
		return nil
	})
	for at, way := range ways {
		task := failedOnce(t, client, must(note.Submit(ctx, client, number{int64(at)}))(t).UUID)
		contains(t, task.LastError, way.says)
		equal(t, task.State, corndogs.StateDead)
	}
}

func TestLargePayloadsArriveWhole(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	type text struct{ Text string }
	long, count := strings.Repeat("ü<\n", 200_000), corndogs.NewTask[text]("count")
	arrived := make(chan bool, 3)
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		note.Handle(worker, func(ctx context.Context, _ number) error {
			corndogs.JobFrom(ctx).Next(count.With(text{long}), count.With(text{long}), count.With(text{long}))
			return nil
		})
		count.Handle(worker, func(_ context.Context, in text) error {
			arrived <- in.Text == long
			return nil
		})
	})
	must(note.Submit(ctx, client, number{}))(t)
	for range 3 {
		equal(t, receive(t, arrived), true)
	}
}

func TestAResultThatIsNotKeptStillCompletes(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	odd, results := corndogs.NewFunc[number, any]("odd"), []any{math.NaN(), strings.Repeat("x", 70_000)}
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		odd.Handle(worker, func(_ context.Context, in number) (any, error) { return results[in.N], nil })
	})
	for at := range results {
		task := must(odd.Submit(ctx, client, number{int64(at)}))(t)
		is(t, client.Wait(ctx, task.UUID), nil)
		is(t, errorOf(task.Result(ctx)), corndogs.ErrResultMissing)
	}
}

func TestProgressIsToldAndACancellationEndsTheHandlerForGood(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	causes := make(chan error, 2)
	workOnNotes(t, client, func(ctx context.Context, in number) error {
		if in.N == 0 {
			corndogs.JobFrom(ctx).Report(1, 10, "")
			corndogs.JobFrom(ctx).Report(3, -1, "a\nb"+strings.Repeat("ü", 200))
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return ctx.Err()
		}
		return nil
	}, corndogs.Concurrency(1))
	task := must(note.Submit(ctx, client, number{0}))(t)
	want := corndogs.Progress{Done: 3, Text: "a b" + strings.Repeat("ü", 126)}
	until(t, "the progress", func() bool { return must(client.Get(ctx, task.UUID))(t).Progress == want })
	is(t, client.Cancel(ctx, task.UUID), nil)
	is(t, receive(t, causes), corndogs.ErrLeaseLost)
	is(t, client.Wait(ctx, must(note.Submit(ctx, client, number{1}))(t).UUID), nil)
	ended := must(client.Get(ctx, task.UUID))(t)
	equal(t, []any{ended.State, ended.Attempt, ended.LastError}, []any{corndogs.StateCanceled, 1, ""})
}

func TestAHandlerThatIgnoresItsTimeLimitFailsAndFreesItsSlot(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	slow := corndogs.NewTask[number]("slow", corndogs.TimeLimit(50*time.Millisecond), corndogs.MaxAttempts(1))
	corndogstest.Work(t, client, func(worker *corndogs.Worker) {
		slow.Handle(worker, func(limited context.Context, in number) error {
			if in.N == 0 {
				<-ctx.Done()
			}
			<-limited.Done()
			return nil
		})
	}, corndogs.Concurrency(1))
	for n := range int64(2) {
		contains(t, fmt.Sprint(client.Wait(ctx, must(slow.Submit(ctx, client, number{n}))(t).UUID)), "is dead", "time limit of 50ms")
	}
}

func TestAroundAndInjectCarryASpan(t *testing.T) {
	type spanKey struct{}
	ctx := begin(t)
	client := open(t, corndogs.Config{Inject: func(ctx context.Context, metadata map[string]string) {
		metadata["span"], _ = ctx.Value(spanKey{}).(string)
	}}, corndogstest.Start(t))
	span := func(name string) corndogs.WorkerOption {
		return corndogs.Around(func(ctx context.Context, next func(context.Context) error) error {
			parent, ok := ctx.Value(spanKey{}).(string)
			if !ok {
				parent = corndogs.JobFrom(ctx).Task.Metadata["span"]
			}
			return next(context.WithValue(ctx, spanKey{}, parent+"/"+name))
		})
	}
	workOnNotes(t, client, func(ctx context.Context, _ number) error {
		corndogs.JobFrom(ctx).Next(double.With(number{}, corndogs.Queue("next")))
		return nil
	}, span("outer"), span("inner"))
	is(t, client.Wait(ctx, must(note.Submit(context.WithValue(ctx, spanKey{}, "web"), client, number{}))(t).UUID), nil)
	equal(t, corndogstest.Tasks(t, client, corndogs.Filter{Queue: "next"})[0].Metadata["span"], "web/outer/inner")
}

func TestAFinishedHandlersJobLogsLateCallsAndPassesOnNoRun(t *testing.T) {
	ctx, log, contexts := begin(t), &logged{}, make(chan context.Context, 1)
	client := open(t, corndogs.Config{Logger: log.logger()}, corndogstest.Start(t))
	workOnNotes(t, client, func(ctx context.Context, _ number) error {
		contexts <- context.WithoutCancel(ctx)
		return nil
	})
	is(t, client.Wait(ctx, must(note.Submit(ctx, client, number{}, corndogs.InRun("r")))(t).UUID), nil)
	late := receive(t, contexts)
	corndogs.JobFrom(late).Next(note.With(number{}))
	corndogs.JobFrom(late).Used("tokens", 1)
	equal(t, log.has("Next has no effect") && log.has("Used has no effect"), true)
	equal(t, must(note.Submit(late, client, number{}, corndogs.Queue("other")))(t).Run, "")
}

func TestDeadTasksAreReportedListedAndRequeued(t *testing.T) {
	ctx, client, dead := begin(t), corndogstest.Server(t), make(chan int, 9)
	hook := corndogs.OnDead(func(_ context.Context, task corndogs.TaskInfo, err error) {
		dead <- task.Attempt
		panic(err)
	})
	workOnNotes(t, client, func(context.Context, number) error { return errNegative }, hook)
	must(note.Submit(ctx, client, number{7}, corndogs.MaxAttempts(2)))(t)
	equal(t, receive(t, dead), 2)
	renamed, listed := corndogs.NewTask[number]("renamed", corndogs.Aliases("note")), []number{}
	for task, err := range renamed.List(ctx, client, corndogs.Filter{State: corndogs.StateDead}) {
		listed = append(listed, must(task, err)(t).Args)
	}
	equal(t, listed, []number{{7}})
	is(t, errorOf(client.Requeue(ctx, corndogs.Filter{})), corndogs.ErrInvalid)
	equal(t, must(double.Requeue(ctx, client, corndogs.Filter{}))(t), 0)
	namesake := corndogs.NewTask[number]("note", corndogs.Queue("other"))
	for task, err := range namesake.List(ctx, client, corndogs.Filter{}) {
		t.Errorf("listed a task of another queue: %v, %v", task, err)
	}
	equal(t, must(namesake.Requeue(ctx, client, corndogs.Filter{}))(t), 0)
	equal(t, must(renamed.Requeue(ctx, client, corndogs.Filter{}))(t), 1)
	equal(t, receive(t, dead), 4)
}
