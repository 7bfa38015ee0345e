package corndogs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Worker takes tasks, and runs each one's handler in a goroutine. [Task.Handle] and [Func.Handle] add the handlers.
//
// It never takes more tasks than it has free slots, and extends their leases while they run. A task whose function it doesn't know, or whose
// arguments don't fit, goes back for another worker and uses up no attempt.
type Worker struct {
	client       *Client
	concurrency  int
	lease, grace time.Duration
	name         string
	queues       []string
	around       []func(context.Context, func(context.Context) error) error
	halted       context.Context
	halt         context.CancelFunc

	mu       sync.Mutex
	hasRun   bool
	handlers []*handler
	byName   map[string]*handler
}

// WorkerOption is for [NewWorker].
type WorkerOption func(*Worker)

// Concurrency is how many handlers run at once: 8 by default.
func Concurrency(slots int) WorkerOption {
	return func(w *Worker) { w.concurrency = slots }
}

// Grace is how long handlers may go on once the worker stops: 20 seconds by default.
func Grace(span time.Duration) WorkerOption {
	return func(w *Worker) { w.grace = span }
}

// Lease is how soon the tasks of a worker that has died go to others: 30 seconds by default. It doesn't limit how long a handler may take.
func Lease(span time.Duration) WorkerOption {
	return func(w *Worker) { w.lease = span }
}

// Name is what the server shows of the worker: by default, the machine's name and the process's id.
func Name(name string) WorkerOption {
	return func(w *Worker) { w.name = name }
}

// Queues are taken in place of those of the handlers' definitions. The next task is always the first of all of them.
func Queues(names ...string) WorkerOption {
	return func(w *Worker) { w.queues = append(w.queues, names...) }
}

// Around adds a function that is called in place of each handler, and runs it by calling next: for spans, metrics or values of the context.
// The first one is the outermost.
func Around(around func(ctx context.Context, next func(context.Context) error) error) WorkerOption {
	return func(w *Worker) { w.around = append(w.around, around) }
}

// NewWorker makes a worker without handlers.
func NewWorker(client *Client, options ...WorkerOption) *Worker {
	// Without a name of the machine, the id has to do.
	host, _ := os.Hostname()
	w := &Worker{
		client: client, concurrency: 8, lease: 30 * time.Second, grace: 20 * time.Second,
		name: fmt.Sprintf("%s-%d", host, os.Getpid()), byName: map[string]*handler{},
	}
	w.halted, w.halt = context.WithCancel(context.Background())
	for _, option := range options {
		option(w)
	}
	return w
}

// Run works until the context ends. Then it takes no more tasks, lets handlers go on for the [Grace] period, ends their contexts, gives back
// what isn't done, and returns nil. A handler that hasn't returned 5 seconds after its context has ended is left behind.
//
// The handlers' contexts have the values of this one, but don't end with it. While no server answers, the worker goes on trying, and logs
// it. It returns an error if the server refuses it from the start. A worker runs once.
func (w *Worker) Run(ctx context.Context) error {
	claim, err := w.begin()
	if err != nil {
		return errorf(ErrInvalid, "%w", err)
	}
	if ctx.Err() != nil || w.halted.Err() != nil {
		return nil
	}
	return named("the worker", newShift(ctx, w, claim).run(ctx))
}

// RunUntilSignal is [Worker.Run] for a program's main: SIGTERM and Ctrl-C stop the worker, too, and a second signal is [Worker.Halt].
func (w *Worker) RunUntilSignal(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	signals, ended := make(chan os.Signal, 2), make(chan struct{})
	defer close(ended)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	go func() {
		// A third one ends the process, as if nobody listened.
		defer signal.Stop(signals)
		for _, answer := range []func(){stop, w.Halt} {
			select {
			case <-signals:
				answer()
			case <-ended:
				return
			}
		}
	}()
	return w.Run(ctx)
}

// Halt stops the worker without a grace period, or ends that: its tasks are given back at once. It doesn't wait for Run to return.
func (w *Worker) Halt() {
	w.halt()
}

// begin checks the worker, and gives what it claims.
func (w *Worker) begin() (wire.Claim, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var err error
	switch {
	case w.hasRun:
		err = errors.New("a worker runs once")
	case w.client == nil || w.client.nodes == nil:
		err = errors.New("a worker needs the client of a server")
	case len(w.handlers) == 0:
		err = errors.New("the worker has no handlers: the method Handle of a definition adds one")
	case w.concurrency < 1:
		err = fmt.Errorf("the Concurrency must be 1 or more, got %d", w.concurrency)
	case w.lease <= 0:
		err = fmt.Errorf("the Lease must be longer than nothing, got %v", w.lease)
	}
	w.hasRun = true
	queues := slices.Clone(w.queues)
	if len(queues) == 0 {
		for _, known := range w.handlers {
			queues = append(queues, known.settings.request.Queue)
		}
	}
	slices.Sort(queues)
	return wire.Claim{Queues: slices.Compact(queues), OverrideTimeout: wire.Seconds(w.lease), Worker: w.name}, err
}
