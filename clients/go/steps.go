package corndogs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"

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
//
// The task becomes dead if its handler uses a name twice, or if the value can't be saved or decoded.
func Step[T any](ctx context.Context, name string, work func(context.Context) (T, error), options ...Option) (value T, err error) {
	if job := JobFrom(ctx); job.held != nil && job.journal.Halted() == ErrSuspended && job.journal.Find(name).Source == "" {
		job.journal.Store.WarnOnce(fmt.Sprintf("step %q did not run, because its task was already suspended", name))
	}
	job, err := askStep(ctx, name, true)
	if err != nil {
		return value, err
	}
	if StepKey(ctx) == "" && job.journal.IsRunning() && isInStep() {
		// A nested step that was given the handler's context must not wait for the step around it.
		ctx = context.WithValue(ctx, stepKey{}, job.Task.UUID+"/"+name)
	}
	retry, err := job.stepPolicy(ctx, name, options)
	if err != nil {
		return value, err
	}
	call := func() (request wire.SaveStep, err error) {
		var result T
		isInterrupted, err := job.callStep(ctx, name, func(ctx context.Context) (err error) {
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
	step, err := job.journal.Run(steps.Work{
		Name: name, OnCancel: job.onCancel(ctx), IsNested: StepKey(ctx) != "", FallbackMaxAttempts: job.fallbackMaxAttempts, Call: call,
	})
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

// Uncancelable returns a context whose steps and waits leave [ErrCanceled] to a later operation.
func Uncancelable(ctx context.Context) context.Context {
	return context.WithValue(ctx, uncancelableKey{}, true)
}

// CancelRequested reports whether a cancellation is pending, as of the last heartbeat. A long step can then return
// [ErrCanceled]. See [HandlesCancel].
func CancelRequested(ctx context.Context) bool {
	journal := JobFrom(ctx).journal
	return journal != nil && ctx.Value(uncancelableKey{}) == nil && journal.Store.IsCanceling() && !journal.HasRaisedCancel.Load()
}

// Patched returns false, now and in every replay, if the task passed this point before this call was deployed.
func Patched(ctx context.Context, name string) (bool, error) {
	job, err := askStep(ctx, name, false)
	if err != nil {
		return false, err
	}
	if err := job.journal.RequireRecovery(name); err != nil {
		return false, err
	}
	return mark(job.journal, name, !job.journal.IsReplaying())
}

func askStep(ctx context.Context, name string, reserves bool) (*Job, error) {
	job := JobFrom(ctx)
	if job.journal == nil || job.hasEnded.Load() {
		return nil, errorf(ErrInvalid, "step %q requires the context of a running handler of a single task", name)
	}
	if ctx.Err() != nil {
		return nil, cmp.Or(job.journal.Halted(), context.Cause(ctx))
	}
	return job, job.journal.Ask(name, reserves)
}

func (j *Job) onCancel(ctx context.Context) string {
	switch {
	case !j.handlesCancel:
		return ""
	case !j.journal.Store.HasRecovery():
		j.journal.Store.WarnOnce("HandlesCancel requires cluster version 6; a canceled task ends without running its handler")
		return ""
	case ctx.Value(uncancelableKey{}) != nil, StepKey(ctx) != "":
		return wire.Defer
	}
	return wire.Raise
}

func (j *Job) stepPolicy(ctx context.Context, name string, options []Option) (*wire.StepRetry, error) {
	if len(options) == 0 {
		return nil, nil
	}
	given := defaults(name).with(options)
	reset := []Option{MaxAttempts(0), Backoff{}}
	switch {
	case !reflect.DeepEqual(given.with(reset), defaults(name).with(reset)):
		return nil, j.journal.Fail(name, "a step accepts only the options MaxAttempts and Backoff")
	case StepKey(ctx) != "":
		return nil, j.journal.Fail(name, "a task cannot wait for a retry inside a step")
	}
	return &wire.StepRetry{MaxAttempts: given.request.MaxAttempts, Backoff: given.request.RetryBackoff}, j.journal.RequireRecovery(name)
}

// callStep calls a step's function, and reports whether that may have returned before its work was done.
func (j *Job) callStep(ctx context.Context, name string, work func(context.Context) error) (isInterrupted bool, err error) {
	own := &contexts.Watched{Context: context.WithValue(ctx, stepKey{}, j.Task.UUID+"/"+name), Handler: j.watched}
	err = j.worker.aroundStep(own, name, work)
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
	case errors.Is(err, ErrCanceled) && j.onCancel(ctx) == wire.Raise && CancelRequested(ctx):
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

// mark saves a decision, or returns the earlier one.
func mark[T any](journal *steps.Journal, name string, value T) (saved T, err error) {
	encoded, err := encode(&value)
	if err != nil {
		return saved, journal.Fail(name, err)
	}
	step, err := journal.Write(wire.SaveStep{Name: name, Value: encoded, IsMarker: true}, "")
	if err == nil {
		err = decodeStep(journal, step, &saved)
	}
	return saved, err
}

func decodeStep[T any](journal *steps.Journal, step wire.Step, into *T) (err error) {
	if *into, err = decodeValue[T](step.Value); err != nil {
		return journal.Unusable(step.Name, err)
	}
	return nil
}
