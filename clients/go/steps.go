package corndogs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strconv"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/contexts"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

type (
	stepKey         struct{}
	uncancelableKey struct{}
)

// Step calls work and saves its value, or returns the value that an earlier attempt saved under this name. If work
// fails, or may have noticed that its context was canceled, nothing is saved. A step is at-least-once: it runs again if
// the worker crashes before the value is saved. A stopping worker starts no step, and returns [ErrStopped].
//
// The options [MaxAttempts] (default: 25) and [Backoff] give the step its own retry policy. It then returns
// [ErrSuspended] during its backoff, and a [*StepError] after its last failure or an error from [Dead].
// [TimeLimit] adds a timeout for each try to that policy: the context of work ends, work is abandoned, and the try
// fails with the error type "TimeoutError", which matches [context.DeadlineExceeded].
//
// The task becomes dead if its handler uses a name twice, or if the value can't be saved or decoded.
func Step[T any](ctx context.Context, name string, work func(context.Context) (T, error), options ...Option) (value T, err error) {
	if job := JobFrom(ctx); job.held != nil && job.journal.Halted() == ErrSuspended && job.journal.Find(name).Source == "" {
		job.journal.Store.WarnOnce(fmt.Sprintf("step %q did not run, because its task was already suspended", name))
	}
	job, own := JobFrom(ctx), &steps.Operation{Name: name, Events: []string{name}}
	if ctx, err = job.begin(job.nested(ctx, name), own, true); err != nil {
		return value, err
	}
	defer own.Leave()
	retry, timeout, err := job.stepPolicy(ctx, name, options)
	if err != nil {
		return value, err
	}
	call := func() (request wire.SaveStep, err error) {
		var result T
		isInterrupted, err := job.callStepWithin(ctx, name, timeout, func(ctx context.Context) (err error) {
			result, err = work(ctx)
			return err
		})
		if isInterrupted {
			return request, err
		} else if err != nil {
			return job.stepFailure(ctx, retry, err)
		}
		if request.Value, err = encode(&result); err != nil {
			return request, job.journal.Fail(name, err)
		}
		request.Value, _ = withGeneratedDefaults[T](request.Value)
		return request, nil
	}
	step, err := own.Run(steps.Work{FallbackMaxAttempts: job.fallbackMaxAttempts, Call: call})
	switch {
	case err != nil:
	case step.Source == wire.FromCanceled:
		err = job.journal.RaiseCancel()
	case step.Source == wire.FromFailure && !step.Failure.HasPolicy:
		err = job.journal.Raise(step, Dead(&errorCopy{stepErrorOf(step), job.journal}))
	case step.Source == wire.FromFailure:
		err = job.journal.Raise(step, Dead(stepErrorOf(step)))
	default:
		if err = job.journal.CheckSource(step, wire.FromWorker); err == nil {
			err = decodeStep(job.journal, step, &value)
		}
	}
	return value, err
}

// StepKey returns an idempotency key that is the same in all attempts. It is empty unless ctx belongs to a [Step].
func StepKey(ctx context.Context) string {
	key, _ := ctx.Value(stepKey{}).(string)
	return key
}

// Uncancelable returns a context whose steps and waits run although the task is canceled. Use it for compensations.
// It ends with ctx, unless that is canceled with the cause ErrCanceled, as by an errgroup.
func Uncancelable(ctx context.Context) context.Context {
	if job := JobFrom(ctx); job.watched != nil && StepKey(ctx) == "" {
		ctx = contexts.Detach(ctx, job.watched, ErrCanceled)
	}
	return context.WithValue(ctx, uncancelableKey{}, true)
}

// CancelRequested reports whether a cancellation is pending, as of the last heartbeat. A long step can then return
// [ErrCanceled]. See [HandlesCancelStrictly].
func CancelRequested(ctx context.Context) bool {
	journal := JobFrom(ctx).journal
	return journal != nil && ctx.Value(uncancelableKey{}) == nil && journal.Store.IsCanceling()
}

// Patched returns false, now and in every replay, if the task passed this point before this call was deployed.
func Patched(ctx context.Context, name string) (isPatched bool, err error) {
	job, own := JobFrom(ctx), &steps.Operation{Name: name, Events: []string{name}}
	if _, err := job.begin(job.nested(ctx, name), own, false); err != nil {
		return false, err
	}
	defer own.Leave()
	step, err := own.Write(wire.SaveStep{Value: strconv.AppendBool(nil, !job.journal.IsReplaying()), IsMarker: true})
	if err == nil {
		err = decodeStep(job.journal, step, &isPatched)
	}
	return isPatched, err
}

// nested marks the handler's context if a step's function uses it. Such a call must not wait for the step around it.
func (j *Job) nested(ctx context.Context, name string) context.Context {
	if j.journal != nil && StepKey(ctx) == "" && (j.journal.IsRunning() || j.journal.HasTries.Load()) && isInStep() {
		return context.WithValue(ctx, stepKey{}, j.Task.UUID+"/"+name)
	}
	return ctx
}

// begin enters an operation, which must leave unless there is an error. It returns the operation's context.
func (j *Job) begin(ctx context.Context, own *steps.Operation, reserves bool) (context.Context, error) {
	if j.journal == nil || j.hasEnded.Load() {
		return nil, errorf(ErrInvalid, "step %q requires the context of a running handler of a single task", own.Name)
	}
	own.OnCancel, own.IsNested = j.onCancel(ctx), StepKey(ctx) != ""
	// An errgroup may cancel the context at another point in each run, so only the server's response makes replays agree.
	isLeftToServer := own.OnCancel != "" && !own.IsNested && j.isEndedByCancel(ctx)
	if isLeftToServer && own.OnCancel == wire.Strict {
		ctx = contexts.Detach(ctx, j.watched, ErrCanceled)
	}
	// A replay may reach a saved step only after a sibling's failure, and the handler needs its value to undo it.
	if !isLeftToServer && ctx.Err() != nil && (j.watched.Context.Err() != nil || !j.journal.HasSaved(own.Name)) {
		return nil, cmp.Or(j.journal.Halted(), j.cause(ctx))
	}
	if try := j.journal.TryAround(ctx); try != nil {
		if err := try.Admit(own.Name); err != nil {
			return nil, err
		}
	}
	j.journal.Enter(own)
	err := j.journal.Ask(own.Name, reserves)
	if err != nil {
		own.Leave()
	}
	return ctx, err
}

// cause is like context.Cause, but a branch that has canceled its siblings doesn't hide ErrCanceled from them.
func (j *Job) cause(ctx context.Context) error {
	cause := context.Cause(ctx)
	if cause == context.Canceled && j.journal.HasRaisedCancel.Load() && j.onCancel(ctx) != wire.Defer && j.watched.Context.Err() == nil {
		return ErrCanceled
	}
	return cause
}

// isEndedByCancel reports whether a branch has canceled the context after the task's cancellation.
func (j *Job) isEndedByCancel(ctx context.Context) bool {
	return j.journal.HasRaisedCancel.Load() && j.watched.Context.Err() == nil && errors.Is(j.cause(ctx), ErrCanceled)
}

func (j *Job) onCancel(ctx context.Context) string {
	return j.journal.OnCancel(ctx.Value(uncancelableKey{}) != nil || StepKey(ctx) != "")
}

func (j *Job) stepPolicy(ctx context.Context, name string, options []Option) (_ *wire.StepRetry, timeout time.Duration, _ error) {
	if len(options) == 0 {
		return nil, Forever, nil
	}
	given := defaults(name).with([]Option{TimeLimit(Forever)}).with(options)
	reset := []Option{MaxAttempts(0), Backoff{}, TimeLimit(0)}
	switch {
	case !reflect.DeepEqual(given.with(reset), defaults(name).with(reset)):
		return nil, 0, j.journal.Fail(name, "a step accepts only the options MaxAttempts, Backoff and TimeLimit")
	case given.request.MaxAttempts < 0:
		return nil, 0, j.journal.Fail(name, invalidAttempts)
	case given.timeLimit <= 0:
		return nil, 0, j.journal.Fail(name, fmt.Sprintf("a step's TimeLimit must be positive, got %v", given.timeLimit))
	case StepKey(ctx) != "":
		return nil, 0, j.journal.Fail(name, "a task cannot wait for a retry inside a step")
	}
	return &wire.StepRetry{MaxAttempts: given.request.MaxAttempts, Backoff: given.completeBackoff()}, given.timeLimit, nil
}

// callStepWithin is like callStep, with the timeout of this step or of one around it.
func (j *Job) callStepWithin(ctx context.Context, name string, timeout time.Duration, work func(context.Context) error) (bool, error) {
	try := j.journal.TryAround(ctx)
	if timeout != Forever {
		try = j.journal.NewTry(timeout)
	} else if try == nil {
		return j.callStep(ctx, name, work)
	}
	var isInterrupted bool
	var err error
	// The wrapper keeps the timer from counting as a check by the handler.
	late := try.Run(&contexts.Watched{Context: ctx, Handler: j.watched}, func(ctx context.Context) { isInterrupted, err = j.callStep(ctx, name, work) })
	if timeout != Forever && (late != nil || err != nil) {
		try.FreeNames()
	}
	if late == nil {
		return isInterrupted, err
	} else if cause := context.Cause(j.watched.Context); cause != nil {
		if !j.hasEnded.Load() {
			j.journal.Halt(cause)
		}
		return true, cause
	}
	return false, late
}

// callStep calls a step's function, and reports whether that may have returned before its work was done.
func (j *Job) callStep(ctx context.Context, name string, work func(context.Context) error) (isInterrupted bool, err error) {
	own := &contexts.Watched{Context: context.WithValue(ctx, stepKey{}, j.Task.UUID+"/"+name), Handler: j.watched}
	err = j.worker.aroundStep(own, name, func(ctx context.Context) error {
		// Middleware may have waited.
		if j.watched.Err() != nil {
			return context.Cause(j.watched)
		}
		return work(ctx)
	})
	if halt := j.journal.Halted(); halt != nil && errors.Is(err, halt) {
		return true, err
	}
	// The function may have used its handler's context instead of its own.
	if !own.MayHaveSeenEnd() && !j.watched.MayHaveSeenEnd() {
		return false, err
	}
	if cause := context.Cause(j.watched.Context); cause != nil && own.Err() != nil {
		if !j.hasEnded.Load() {
			j.journal.Halt(cause)
		}
		return true, cmp.Or(err, cause)
	}
	// An errgroup cancels its context if a sibling fails. A deadline of the handler's own is no interruption.
	if own.MayHaveSeenEnd() && own.Err() == context.Canceled {
		return true, cmp.Or(err, context.Cause(own))
	}
	return false, err
}

// isInStep reports whether this goroutine runs a step's function, for methods that receive no context.
func isInStep() bool {
	wanted := runtime.FuncForPC(reflect.ValueOf((*Job).callStep).Pointer()).Name()
	var callers [256]uintptr
	for frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])]); ; {
		if frame, more := frames.Next(); !more || frame.Function == wanted {
			return frame.Function == wanted
		}
	}
}

// stepFailure converts the error of a step's function, as steps.Work describes.
func (j *Job) stepFailure(ctx context.Context, retry *wire.StepRetry, err error) (wire.SaveStep, error) {
	fail := failure(j.task, err)
	request := wire.SaveStep{Failure: &wire.StepFailure{ErrorType: fail.ErrorDetails.ErrorType, Message: fail.Message}, Value: encodeCauses(err, retry == nil), Retry: retry}
	switch {
	case errors.Is(err, ErrCanceled) && j.onCancel(ctx) != "" && StepKey(ctx) == "" && CancelRequested(ctx):
		// The server delivers the cancellation at the wait for the backoff.
		request.Retry = &wire.StepRetry{MaxAttempts: defaults("").request.MaxAttempts}
	case retry == nil:
		return request, err
	case fail.NotTried:
		j.journal.Halt(err)
		return request, ErrSuspended
	case fail.RetryAfter < 0:
		request.Retry = &wire.StepRetry{MaxAttempts: 1}
	case fail.RetryAfter > 0:
		request.Retry = &wire.StepRetry{MaxAttempts: retry.MaxAttempts, Backoff: &wire.Backoff{Initial: fail.RetryAfter, FactorPercent: 100}}
	}
	return request, nil
}

func decodeStep[T any](journal *steps.Journal, step wire.Step, into *T) (err error) {
	if *into, err = decodeValue[T](step.Value); err != nil {
		return journal.Unusable(step.Name, err)
	}
	return nil
}
