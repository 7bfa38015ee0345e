package corndogs

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// handler is a function of the program, behind one type for all.
type handler struct {
	*definition
	// bind reads the arguments, and gives the call with them.
	bind func(job *Job) (func(context.Context) error, error)
}

func handle[A any](worker *Worker, defined *definition, call func(context.Context, *Job, A) error) {
	added := &handler{defined, func(job *Job) (func(context.Context) error, error) {
		arguments, err := decodeArguments[A](job.Task.Payload)
		return func(ctx context.Context) error {
			job.setContext(ctx)
			return call(ctx, job, arguments)
		}, err
	}}
	worker.mu.Lock()
	defer worker.mu.Unlock()
	if worker.hasRun {
		panic("corndogs: the handler of " + defined.name + " comes after its worker's Run")
	}
	for _, name := range append([]string{defined.name}, defined.settings.aliases...) {
		if worker.byName[name] != nil {
			panic("corndogs: the worker has two handlers named " + name)
		}
		worker.byName[name] = added
	}
	worker.handlers = append(worker.handlers, added)
}

// handlerOf finds the handler that a task names. Without a name, as from the command line, it is the only one of the queue.
func (w *Worker) handlerOf(task *wire.Task) (*handler, error) {
	name, isNamed := task.Metadata[functionKey]
	if found := w.byName[name]; found != nil {
		return found, nil
	}
	var names []string
	for _, known := range w.handlers {
		if known.settings.request.Queue == task.Queue || len(w.handlers) == 1 {
			names = append(names, known.name)
		}
	}
	if !isNamed && len(names) == 1 {
		return w.byName[names[0]], nil
	}
	slices.Sort(names)
	if !isNamed {
		return nil, fmt.Errorf("the task doesn't name its function: its metadata needs function=NAME, and this worker has %q", names)
	}
	return nil, fmt.Errorf("this worker has no function %q, but %q. If it was renamed, the new one needs Aliases(%[1]q)", name, names)
}

// outcome is what came of a handler: a completion, or a failure and its error.
type outcome struct {
	complete *wire.Complete
	fail     *wire.Fail
	err      error
	// Whether the error says itself what becomes of the task.
	isVerdict bool
	// Why the handler's context had ended when it returned.
	cause error
	// Of a panic.
	stack []byte
}

func failed(task *wire.Task, err error) outcome {
	var said *verdict
	return outcome{fail: failure(task, err), err: err, isVerdict: errors.As(err, &said)}
}

// attempt runs all of the program's code for a task, from its arguments' methods to those of its error. It is for a goroutine of its own,
// and sends one outcome however that ends.
func (w *Worker) attempt(ctx context.Context, known *handler, task *wire.Task, job *Job, done chan<- outcome) {
	var ended outcome
	defer func() {
		if value := recover(); value != nil {
			ended = failed(task, fmt.Errorf("panic: %v%s", value, panicPlace()))
			ended.stack = debug.Stack()
		} else if ended.complete == nil && ended.fail == nil {
			ended = failed(task, errors.New("the handler has ended its goroutine by runtime.Goexit"))
		}
		ended.cause = context.Cause(ctx)
		done <- ended
	}()
	call, err := known.bind(job)
	if err != nil {
		ended = failed(task, misfit(job.Task.Attempt, fmt.Errorf("%s: %w: %w", known.name, ErrArguments, err)))
		return
	}
	for _, around := range slices.Backward(w.around) {
		next := call
		call = func(ctx context.Context) error { return around(ctx, next) }
	}
	ctx = context.WithValue(ctx, jobKey{}, job)
	job.setContext(ctx)
	if err = call(ctx); err == nil {
		ended.complete, err = job.completion(task)
	}
	if err != nil {
		ended = failed(task, err)
	}
}

// panicPlace says where the program's code has panicked. It is for the deferred function that has recovered.
func panicPlace() string {
	var callers [16]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers[:])])
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if !strings.HasPrefix(frame.Function, "runtime.") && !strings.HasPrefix(frame.Function, "internal/runtime/") {
			return fmt.Sprintf(", at %s:%d", frame.File, frame.Line)
		}
	}
	return ""
}

// limited gives the context of a handler its time limit.
func (h *handler) limited(ctx context.Context) (context.Context, context.CancelFunc) {
	if limit := h.settings.timeLimit; limit > 0 {
		return context.WithTimeoutCause(ctx, limit, ErrTimeLimit)
	}
	return ctx, func() {}
}

// timed fails an attempt that was told to end by its time limit, also if it returned nil: it may have been in the middle of its work.
func (h *handler) timed(task *wire.Task, ended outcome) outcome {
	if ended.cause != ErrTimeLimit || ended.isVerdict || ended.stack != nil {
		return ended
	}
	return failed(task, fmt.Errorf("%w of %v", ErrTimeLimit, h.settings.timeLimit))
}
