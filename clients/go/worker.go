package corndogs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// A terminal signals the whole process group, and wrappers forward that signal, so one Ctrl-C can arrive twice.
const duplicateSignalWindow = time.Second

const maxPrefetch = 10_000

// Worker claims tasks and runs the handler of each in a goroutine. [Task.Handle] and [Func.Handle] register handlers.
//
// It claims tasks for its free slots, and may [Prefetch] further ones. It extends the leases of the tasks that it
// holds. A task with an unknown function or invalid arguments is released for another worker, which doesn't count as an
// attempt.
type Worker struct {
	client       *Client
	concurrency  int
	prefetch     int
	autoPrefetch bool
	maxAbandoned int
	timeLimit    time.Duration
	lease, grace time.Duration
	name         string
	queues       []string
	state        string
	weights      map[string]int
	around       []func(context.Context, func(context.Context) error) error
	halted       context.Context
	halt         context.CancelFunc
	aroundStep   func(context.Context, string, func(context.Context) error) error
	onDead       func(context.Context, TaskInfo, error)
	logMode      LogMode
	// Only for tasks that run in place.
	signals []wire.Step
	replays bool

	mu       sync.Mutex
	hasRun   bool
	handlers []*handler
	byName   map[string]*handler
}

// WorkerOption configures a worker in [NewWorker].
type WorkerOption func(*Worker)

// Concurrency sets how many handlers run concurrently. The default is 8.
func Concurrency(slots int) WorkerOption {
	return func(w *Worker) { w.concurrency = slots }
}

// Prefetch lets the worker hold up to this many tasks (at most 10,000) beyond its free slots, even behind slow handlers.
// The default is 0.
//
// A shutdown releases prefetched tasks immediately, without using an attempt.
// Prefetch requires a stream, and doesn't apply to rate-limited queues.
func Prefetch(tasks int) WorkerOption {
	return func(w *Worker) { w.prefetch, w.autoPrefetch = tasks, false }
}

// AutoPrefetch is like [Prefetch], but the server chooses the number from the handlers' run times, and the worker
// releases a prefetched task that gets no slot within half a second. A worker with a batch handler doesn't prefetch
// automatically.
func AutoPrefetch() WorkerOption {
	return func(w *Worker) { w.prefetch, w.autoPrefetch = 0, true }
}

// MaxAbandoned sets how many abandoned handlers may run without a slot. A handler is abandoned if it is still running 5
// seconds after its attempt has ended. Further ones keep their slots, so with 0, the worker never exceeds its
// [Concurrency]. The default is 1,000.
func MaxAbandoned(handlers int) WorkerOption {
	return func(w *Worker) { w.maxAbandoned = handlers }
}

// DefaultTimeLimit sets the [TimeLimit] of the definitions that have none. By default, there is no limit.
func DefaultTimeLimit(span time.Duration) WorkerOption {
	return func(w *Worker) { w.timeLimit = span }
}

// Grace sets how long handlers may continue after a graceful shutdown begins. The default is 20 seconds.
func Grace(span time.Duration) WorkerOption {
	return func(w *Worker) { w.grace = span }
}

// Lease sets the visibility timeout: how soon the tasks of a crashed worker go to other workers. The default is 30
// seconds. It doesn't limit how long a handler may run.
func Lease(span time.Duration) WorkerOption {
	return func(w *Worker) { w.lease = span }
}

// Name sets the name under which the server shows the worker. The default is the hostname and the process id.
func Name(name string) WorkerOption {
	return func(w *Worker) { w.name = name }
}

// Queues sets the queues to claim from, instead of those of the handlers' definitions. Without [QueueWeights], the
// worker gets the next task across all of them.
func Queues(names ...string) WorkerOption {
	return func(w *Worker) { w.queues = append(w.queues, names...) }
}

// FromState sets the state to claim from, which makes the worker one stage of a pipeline. The default is the [InState]
// of the handlers' definitions, which must then all have the same.
func FromState(state string) WorkerOption {
	return func(w *Worker) { w.state = state }
}

// QueueWeights serves the worker's queues in proportion to their weights, from 1 to 1,000; the default is 1. Priorities
// then apply only within a queue. Each key must be one of the worker's queues.
func QueueWeights(weights map[string]int) WorkerOption {
	return func(w *Worker) { w.weights = maps.Clone(weights) }
}

// Around adds middleware, which is called instead of each handler and runs it by calling next. Use it for spans,
// metrics or context values. The first one added is the outermost.
func Around(around func(ctx context.Context, next func(context.Context) error) error) WorkerOption {
	return func(w *Worker) { w.around = append(w.around, around) }
}

// AroundStep is like [Around], for each [Step] that has no saved value yet. It must return the error of next.
func AroundStep(around func(ctx context.Context, name string, next func(context.Context) error) error) WorkerOption {
	return func(w *Worker) {
		outer := w.aroundStep
		w.aroundStep = func(ctx context.Context, name string, next func(context.Context) error) error {
			return outer(ctx, name, func(ctx context.Context) error { return around(ctx, name, next) })
		}
	}
}

// OnDead sets a hook that runs, in the task's slot, after the server has confirmed that a failure on this worker made
// the task dead. It doesn't run if the worker crashes, or if the task dies of an expired lease.
func OnDead(hook func(ctx context.Context, task TaskInfo, err error)) WorkerOption {
	return func(w *Worker) { w.onDead = hook }
}

// NewWorker creates a worker without handlers.
func NewWorker(client *Client, options ...WorkerOption) *Worker {
	// If the hostname is unavailable, the process id is enough.
	host, _ := os.Hostname()
	w := &Worker{
		client: client, concurrency: 8, maxAbandoned: 1000, lease: 30 * time.Second, grace: 20 * time.Second,
		name: fmt.Sprintf("%s-%d", host, os.Getpid()), byName: map[string]*handler{},
		aroundStep: func(ctx context.Context, _ string, next func(context.Context) error) error { return next(ctx) },
	}
	w.halted, w.halt = context.WithCancel(context.Background())
	for _, option := range options {
		option(w)
	}
	return w
}

// Run processes tasks until the context ends, and then shuts down gracefully: it stops claiming, lets handlers continue
// for the [Grace] period, cancels their contexts, releases unfinished tasks, and returns nil. A handler that hasn't
// returned 5 seconds after its context ended is abandoned. It keeps its task's keys and limits until it returns or the
// client is closed, for at most 10 minutes.
//
// The handlers' contexts inherit the values of ctx, but not its cancellation. While no server responds, the worker logs
// that and keeps retrying. Run returns an error if the server rejects the worker at startup. A worker can run only
// once.
func (w *Worker) Run(ctx context.Context) error {
	claim, err := w.begin()
	if err != nil {
		return errorf(ErrInvalid, "%w", err)
	}
	logs, err := w.newLogSender()
	if err != nil {
		return errorf(ErrInvalid, "%w", err)
	}
	w.warnAboutHandlers()
	if ctx.Err() != nil || w.halted.Err() != nil {
		return nil
	}
	if logs != nil {
		defer logs.Start()()
	}
	return callError("the worker", newWorkerRun(ctx, w, claim, logs).run(ctx))
}

// RunUntilSignal is like [Worker.Run], for a program's main function: SIGTERM and Ctrl-C also stop the worker, and a
// second signal calls [Worker.Halt], unless it follows within a second.
func (w *Worker) RunUntilSignal(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	signals, ended := make(chan os.Signal, 2), make(chan struct{})
	defer close(ended)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	go func() {
		// Restore the default behaviour, so that a third signal ends the process.
		defer signal.Stop(signals)
		var first time.Time
		for {
			select {
			case <-signals:
				if first.IsZero() {
					first = time.Now()
					stop()
				} else if time.Since(first) > duplicateSignalWindow {
					w.Halt()
					// The duplicate of this signal must not end the process.
					time.Sleep(duplicateSignalWindow)
					return
				}
			case <-ended:
				return
			}
		}
	}()
	return w.Run(ctx)
}

// Halt stops the worker without a grace period, or ends the current one: its tasks are released immediately. Halt
// doesn't wait for Run to return.
func (w *Worker) Halt() {
	w.halt()
}

// begin validates the worker's configuration, and returns its claim.
func (w *Worker) begin() (wire.Claim, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var err error
	switch {
	case w.hasRun:
		err = errors.New("a worker can run only once")
	case w.client == nil || w.client.nodes == nil:
		err = errors.New("a worker requires a client that is connected to a server")
	case len(w.handlers) == 0:
		err = errors.New("the worker has no handlers; register one with the Handle method of a definition")
	case w.concurrency < 1:
		err = fmt.Errorf("the Concurrency must be at least 1, got %d", w.concurrency)
	case w.prefetch < 0 || w.prefetch > maxPrefetch:
		err = fmt.Errorf("the Prefetch must be from 0 to %d, got %d", maxPrefetch, w.prefetch)
	case w.maxAbandoned < 0:
		err = fmt.Errorf("the MaxAbandoned must not be negative, got %d", w.maxAbandoned)
	case w.lease <= 0:
		err = fmt.Errorf("the Lease must be greater than zero, got %v", w.lease)
	case w.state == "" && len(w.handlersIn(w.handlers[0].state())) < len(w.handlers):
		err = errors.New("a worker claims from one state, but its definitions have several; select one with FromState")
	case w.state == "":
		w.state = w.handlers[0].state()
	}
	w.hasRun = true
	handlers := w.handlersIn(w.state)
	if len(handlers) == 0 {
		handlers = w.handlers
	}
	queues := slices.Clone(w.queues)
	if len(queues) == 0 {
		for _, known := range handlers {
			queues = append(queues, known.settings.request.Queue)
		}
	}
	slices.Sort(queues)
	return wire.Claim{
		Queues: slices.Compact(queues), CurrentState: w.state, QueueWeights: w.weights, OverrideTimeout: wire.Seconds(w.lease), Worker: w.name,
	}, err
}
