package e2e

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

func nothing(context.Context, number) error { return nil }

func newWorker(client *corndogs.Client, handler func(context.Context, number) error, options ...corndogs.WorkerOption) *corndogs.Worker {
	worker := corndogs.NewWorker(client, options...)
	note.Handle(worker, handler)
	return worker
}

func TestWhatEndsWithinTheGracePeriodIsCompleted(t *testing.T) {
	ctx, log := begin(t), &logged{}
	client := open(t, corndogs.Config{Logger: log.logger()}, corndogstest.Start(t))
	begun := make(chan bool, 1)
	stop := start(t, newWorker(client, func(ctx context.Context, _ number) error {
		for begun <- true; !log.has("stopping"); {
			time.Sleep(10 * time.Millisecond)
		}
		return ctx.Err()
	}, corndogs.Grace(time.Hour)))
	task := must(note.Submit(ctx, client, number{}))(t)
	receive(t, begun)
	is(t, stop(), nil)
	equal(t, must(client.Get(ctx, task.UUID))(t).State, corndogs.StateCompleted)
	equal(t, log.has("streams are unavailable"), false)
}

func TestWhatIsCutShortGoesBackWhateverItReturns(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	returns := []error{nil, context.Canceled, corndogs.Dead(context.Canceled)}
	begun, causes := make(chan bool, len(returns)), make(chan error, len(returns))
	stop := start(t, newWorker(client, func(ctx context.Context, in number) error {
		begun <- true
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return returns[in.N]
	}, corndogs.Grace(0)))
	for at := range returns {
		must(note.Submit(ctx, client, number{int64(at)}, corndogs.MaxAttempts(1), corndogs.Priority(7)))(t)
		receive(t, begun)
	}
	is(t, stop(), nil)
	for _, task := range corndogstest.Tasks(t, client, corndogs.Filter{}) {
		is(t, receive(t, causes), corndogs.ErrStopped)
		equal(t, []any{task.State, task.LastError, task.Priority}, []any{corndogs.StateWaiting, "", int64(7)})
	}
}

func TestHaltLeavesAHandlerBehindThatIgnoresItsContext(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	begun := make(chan bool, 1)
	worker := newWorker(client, func(context.Context, number) error {
		begun <- true
		<-ctx.Done()
		return nil
	}, corndogs.Grace(time.Hour))
	stop := start(t, worker)
	task := must(note.Submit(ctx, client, number{}))(t)
	receive(t, begun)
	worker.Halt()
	is(t, stop(), nil)
	equal(t, must(client.Get(ctx, task.UUID))(t).State, corndogs.StateWaiting)
}

func TestAHandlerThatOutlivesItsWorkerKeepsItsKeyUntilTheClientIsClosed(t *testing.T) {
	ctx, address := begin(t), corndogstest.Start(t)
	client, begun := open(t, corndogs.Config{}, address), make(chan bool, 2)
	worker := newWorker(client, func(context.Context, number) error {
		begun <- true
		<-ctx.Done()
		return nil
	}, corndogs.Lease(time.Hour))
	stop := start(t, worker)
	task := must(note.Submit(ctx, client, number{}, corndogs.Unique("key")))(t)
	receive(t, begun)
	worker.Halt()
	is(t, stop(), nil)

	other := open(t, corndogs.Config{}, address)
	workOnNotes(t, other, nothing)
	// Longer than one renewal of the hold.
	time.Sleep(5 * time.Second)
	equal(t, must(other.Get(ctx, task.UUID))(t).Attempt, 1)
	client.Close()
	is(t, other.Wait(ctx, task.UUID), nil)
}

func TestTheDefaultTimeLimitAppliesOnlyToDefinitionsWithoutOne(t *testing.T) {
	ctx := begin(t)
	for own, want := range map[time.Duration]time.Duration{0: time.Hour, 2 * time.Hour: 2 * time.Hour, corndogs.Forever: 0} {
		task, got := corndogs.NewTask[number]("limited", corndogs.TimeLimit(own)), time.Duration(0)
		client := corndogs.OpenInPlace(func(worker *corndogs.Worker) {
			task.Handle(worker, func(ctx context.Context, _ number) error {
				if deadline, ok := ctx.Deadline(); ok {
					got = time.Until(deadline).Round(time.Hour)
				}
				return nil
			})
		}, corndogs.DefaultTimeLimit(time.Hour))
		must(task.Submit(context.WithoutCancel(ctx), client, number{}))(t)
		equal(t, got, want)
	}
}

func TestWorkersThatStopUnderLoadLoseAndRepeatNothing(t *testing.T) {
	for _, prefetch := range []int{0, 50} {
		t.Run(fmt.Sprint("prefetch ", prefetch), func(t *testing.T) { stopUnderLoad(t, prefetch) })
	}
}

func stopUnderLoad(t *testing.T, prefetch int) {
	const tasks, slots = 600, 16
	ctx, client := begin(t), corndogstest.Server(t)
	var all []corndogs.Submission
	for n := range int64(tasks) {
		all = append(all, note.With(number{n}, corndogs.MaxAttempts(1)))
	}
	must(client.SubmitMany(ctx, all...))(t)
	var seen sync.Map
	var done, running atomic.Int32
	for done.Load() < tasks && ctx.Err() == nil {
		working, stop := context.WithCancel(ctx)
		is(t, newWorker(client, func(_ context.Context, in number) error {
			defer running.Add(-1)
			if _, isAgain := seen.LoadOrStore(in.N, true); isAgain || running.Add(1) > slots {
				t.Errorf("task %d: again (%v), or one too many", in.N, isAgain)
			}
			if time.Sleep(time.Millisecond); done.Add(1)%100 == 0 {
				stop()
			}
			return nil
		}, corndogs.Concurrency(slots), corndogs.Prefetch(prefetch)).Run(working), nil)
		stop()
	}
	equal(t, len(corndogstest.Tasks(t, client, corndogs.Filter{State: corndogs.StateCompleted})), tasks)
}

// It looks at all goroutines, so it runs beside no other test.
func TestNothingIsLeftOfWorkersAndClosedClients(t *testing.T) {
	address := corndogstest.Start(t)
	for range 3 {
		client := open(t, corndogs.Config{}, address)
		stop := start(t, newWorker(client, func(ctx context.Context, _ number) error {
			corndogs.JobFrom(ctx).Report(1, 1, "")
			return nil
		}))
		is(t, client.Wait(t.Context(), must(note.Submit(t.Context(), client, number{}))(t).UUID), nil)
		is(t, stop(), nil)
		client.Close()
	}
	until(t, "the end of all goroutines", func() bool {
		stacks := make([]byte, 1<<20)
		all := string(stacks[:runtime.Stack(stacks, true)])
		return !strings.Contains(all, "net/http.") && !strings.Contains(all, "go/internal/")
	})
}

func TestClosingAClientEndsItsCallsAndWorkers(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	late := must(note.Submit(ctx, client, number{}, corndogs.Delay(time.Hour)))(t)
	ended := make(chan error, 2)
	go func() { ended <- client.Wait(ctx, late.UUID) }()
	go func() { ended <- newWorker(client, nothing).Run(ctx) }()
	is(t, client.Wait(ctx, must(note.Submit(ctx, client, number{}))(t).UUID), nil)
	client.Close()
	is(t, receive(t, ended), corndogs.ErrClosed)
	is(t, receive(t, ended), corndogs.ErrClosed)
	is(t, errorOf(client.Get(ctx, late.UUID)), corndogs.ErrClosed)
}

func TestAWorkerThatCannotWorkSaysWhy(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	for says, worker := range map[string]*corndogs.Worker{
		"no handlers":  corndogs.NewWorker(client),
		"Concurrency":  newWorker(client, nothing, corndogs.Concurrency(0)),
		"Prefetch":     newWorker(client, nothing, corndogs.Prefetch(-1)),
		"MaxAbandoned": newWorker(client, nothing, corndogs.MaxAbandoned(-1)),
		"Lease":        newWorker(client, nothing, corndogs.Lease(0)),
		"255":          newWorker(client, nothing, corndogs.Queues(strings.Repeat("x", 256))),
		"to a server":  newWorker(corndogstest.InPlace(t, nil), nothing),
	} {
		err := worker.Run(ctx)
		is(t, err, corndogs.ErrInvalid)
		contains(t, err.Error(), says)
		contains(t, worker.Run(ctx).Error(), "can run only once")
	}
	defer func() { contains(t, fmt.Sprint(recover()), "two handlers named note") }()
	note.Handle(newWorker(client, nothing), nothing)
}
