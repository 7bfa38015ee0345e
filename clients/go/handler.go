package corndogs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/contexts"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// outcome is the result of running a handler: a completion, or a failure and its error.
type outcome struct {
	complete *wire.Complete
	fail     *wire.Fail
	err      error
	// Set if this worker cannot run the task, which is then released instead of failed.
	releaseCause string
	// Whether the error specifies what happens to the task.
	isDirective bool
	// Why the handler may have stopped in the middle of its work.
	cause error
	// The stack trace of a panic.
	stack []byte
}

func failed(task *wire.Task, err error) outcome {
	var said *retryDirective
	return outcome{fail: failure(task, err), err: err, isDirective: errors.As(err, &said)}
}

func declined(task *wire.Task, cause string, err error) outcome {
	return outcome{fail: failure(task, err), err: err, releaseCause: cause, isDirective: true}
}

// attempt runs all application code for a task or a batch, from the methods of its arguments to those of its errors. It
// must run in its own goroutine, and sends exactly one list of outcomes however that goroutine ends.
func (w *Worker) attempt(ctx context.Context, known *handler, jobs []*Job, done chan<- []outcome) {
	watched, ended := &contexts.Watched{Context: ctx}, make([]outcome, len(jobs))
	defer func() {
		value, cause := recover(), context.Cause(ctx)
		for at, job := range jobs {
			job.hasEnded.Store(true)
			job.journal.Close()
			if ended[at].complete == nil && ended[at].fail == nil {
				ended[at] = panicked(job.task, value)
			}
			if ended[at].complete == nil || cause == ErrTimeLimit || watched.MayHaveSeenEnd() {
				ended[at].cause = cause
			}
		}
		done <- ended
	}()
	var valid []*Job
	for at, job := range jobs {
		job.watched = watched
		job.journal.SetHandlesCancel(known.settings.handlesCancel)
		if err := known.decode(job); err == nil {
			valid = append(valid, job)
		} else {
			ended[at] = declined(job.task, wire.InvalidArguments, fmt.Errorf("%s: %w: %w", known.name, ErrArguments, err))
		}
	}
	if len(valid) == 0 {
		return
	}
	err := w.callHandler(watched, known, valid)
	for at, job := range jobs {
		if ended[at].fail == nil {
			ended[at] = job.outcome(cmp.Or(job.itemErr, err))
		}
	}
}

func (w *Worker) callHandler(ctx context.Context, known *handler, jobs []*Job) error {
	setContexts := func(ctx context.Context) {
		for _, job := range jobs {
			job.setContext(ctx)
		}
	}
	attempt := ctx
	call := func(ctx context.Context) error {
		live := jobs
		if len(w.around) > 0 {
			live = withoutEnded(attempt, jobs)
		}
		if len(live) == 0 {
			return jobs[0].itemErr
		}
		setContexts(ctx)
		if known.settings.handlesCancel {
			jobs[0].journal.SetRoot()
		}
		return known.call(ctx, live)
	}
	for _, around := range slices.Backward(w.around) {
		next := call
		call = func(ctx context.Context) error { return around(ctx, next) }
	}
	current := jobs[0]
	if known.batch.Size > 0 {
		current = &Job{Task: TaskInfo{Function: known.name}, client: w.client}
		current.hasEnded.Store(true)
	}
	ctx = context.WithValue(ctx, jobKey{}, current)
	setContexts(ctx)
	return call(ctx)
}

// withoutEnded returns the jobs whose attempts have not ended while middleware waited. The others get the cause as their error.
func withoutEnded(attempt context.Context, jobs []*Job) []*Job {
	return slices.DeleteFunc(slices.Clone(jobs), func(job *Job) bool {
		switch {
		case attempt.Err() != nil:
			job.itemErr = context.Cause(attempt)
		case job.held != nil && job.held.Context.Err() != nil:
			job.itemErr = ErrLeaseLost
		default:
			return false
		}
		return true
	})
}

// panicked describes a panic or a Goexit. It must be called from the deferred function that recovered.
func panicked(task *wire.Task, value any) outcome {
	if value == nil {
		return failed(task, errors.New("the handler called runtime.Goexit"))
	}
	var callers [16]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers[:])])
	frame, more := frames.Next()
	for more && (strings.HasPrefix(frame.Function, "runtime.") || strings.HasPrefix(frame.Function, "internal/runtime/")) {
		frame, more = frames.Next()
	}
	ended := failed(task, fmt.Errorf("panic: %v, at %s:%d", value, frame.File, frame.Line))
	ended.stack = debug.Stack()
	ended.fail.ErrorDetails = &wire.ErrorDetails{
		ErrorType:  "panic",
		Location:   wire.Truncate(path.Base(frame.File)+" in "+path.Base(frame.Function), maxDetailBytes),
		StackTrace: wire.Truncate(string(ended.stack), maxStackBytes),
	}
	return ended
}

// withTimeLimit applies the time limit to a handler's context.
func (h *handler) withTimeLimit(ctx context.Context, job *Job) (context.Context, context.CancelFunc) {
	if limit := h.timeLimit; limit > 0 && limit != Forever {
		began := time.Now()
		return contexts.WithMovingDeadline(ctx, func() time.Time { return job.journal.SavedAt(began).Add(limit) }, ErrTimeLimit)
	}
	return ctx, func() {}
}

// overran describes an attempt that exceeded its queue's time limit. Only the goroutine of runHandler finds the stack.
func overran(job *Job) outcome {
	overrun := job.held.Overrun()
	ended := failed(job.task, overrun)
	stack := wire.Truncate(overrun.StackOfChild("runHandler"), maxStackBytes)
	ended.fail.ErrorDetails = &wire.ErrorDetails{ErrorType: "TimeoutError", StackTrace: stack}
	return ended
}

// overrule replaces the outcome of a handler that its steps or its time limit interrupted, even if it returned nil.
func (h *handler) overrule(job *Job, ended outcome) outcome {
	switch halt := job.journal.Halted(); {
	case job.held != nil && hasOverrun(job) && ended.stack == nil:
		return overran(job)
	case halt == ErrSuspended, halt == ErrLeaseLost, halt == ErrStopped, errors.As(halt, &steps.Replay{}):
		return outcome{cause: halt}
	case errors.As(halt, &steps.Fatal{}):
		return failed(job.task, Dead(halt))
	case errors.As(halt, &steps.Declined{}):
		return declined(job.task, wire.InvalidArguments, halt)
	case halt != nil && ended.cause == nil:
		return failed(job.task, halt)
	case ended.cause != ErrTimeLimit || ended.isDirective || ended.stack != nil:
		return ended
	}
	return failed(job.task, fmt.Errorf("%w of %v", ErrTimeLimit, h.timeLimit))
}
