package corndogs

import (
	"errors"
	"fmt"

	"github.com/catalystcommunity/corndogs/clients/go/internal/link"
	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// The kinds of errors that calls return, for use with [errors.Is]. The error's text has the details.
var (
	// ErrArguments means that a task's arguments are invalid, or wouldn't survive a JSON round trip. Nothing was sent.
	ErrArguments = errors.New("invalid arguments")
	// ErrInvalid means that a request violates a constraint, such as the maximum length of a name.
	ErrInvalid = errors.New("invalid")
	// ErrExists means that another task has the uuid.
	ErrExists = errors.New("already exists")
	// ErrNotFound means that there is no such task, run, schedule or limit.
	ErrNotFound = errors.New("not found")
	// ErrFull means that a queue is full, or that a message is too large. Nothing was done.
	ErrFull = errors.New("full")
	// ErrPrecondition means that the server rejected the call because of its current state. Nothing was done.
	ErrPrecondition = errors.New("failed precondition")
	// ErrUnauthenticated means that the token is missing or invalid.
	ErrUnauthenticated = errors.New("unauthenticated")
	// ErrPermission means that the caller is authenticated, but not authorized to make this call.
	ErrPermission = errors.New("permission denied")
	// ErrUnavailable means that no node responded in time. The call may or may not have taken effect.
	ErrUnavailable = errors.New("unavailable")
	// ErrTaskFailed means that a task ended without completing. The error is a [*TaskError].
	ErrTaskFailed = errors.New("the task failed")
	// ErrResultMissing means that a task completed, but its result was not stored or has a different type, or that
	// a submit met the unique key of another function.
	ErrResultMissing = errors.New("the result is missing")
	// ErrSuspended means that the task now waits for a signal, a child task or a timer. Its handler should return.
	ErrSuspended = steps.ErrSuspended
	// ErrWaitTimeout means that a signal or message did not arrive in time. If the handler returns it, the task becomes dead.
	ErrWaitTimeout = errors.New("the wait timed out")
	// ErrStepFailed means that a step has failed for the last time. The error is a [*StepError].
	ErrStepFailed = errors.New("the step failed")
	// ErrCanceled means that a task with [HandlesCancelStrictly] was canceled. It ends as canceled when its handler
	// returns nil or this error.
	ErrCanceled = steps.ErrCanceled
	// ErrClosed means that the client was closed.
	ErrClosed = nodes.ErrClosed
)

// The reasons why a handler's context ends, as returned by [context.Cause].
var (
	// ErrLeaseLost means that the task was canceled, exceeded its [QueueTimeLimit], or may now belong to another worker.
	// The handler's result is discarded, unless it never checked its context and the server still accepts it.
	ErrLeaseLost = link.ErrLost
	// ErrStopped means that the worker is shutting down and its grace period has expired. The task is released,
	// unless the handler succeeds without having checked its context. [Step] also returns it during the grace period.
	ErrStopped = steps.ErrStopped
	// ErrTimeLimit means that the attempt exceeded its [TimeLimit] or its [QueueTimeLimit], and has failed. Use [errors.Is],
	// because the cause at a queue's limit is an error that matches both ErrTimeLimit and [ErrLeaseLost].
	ErrTimeLimit = link.ErrTimeLimit
)

// TaskError describes why a task did not complete. It matches [ErrTaskFailed].
type TaskError struct {
	UUID string
	// State is "dead", "canceled" or "expired". For a part of a join, it is empty if the server no longer retains the
	// task.
	State string
	// LastError is the error message of the last failed attempt.
	LastError string
}

func (e *TaskError) Error() string {
	text := fmt.Sprintf("corndogs: task %s is %s", e.UUID, e.State)
	if e.State == "" {
		text += "no longer retained"
	}
	if e.LastError != "" {
		text += ": " + e.LastError
	}
	return text
}

// Is reports whether target is [ErrTaskFailed].
func (e *TaskError) Is(target error) bool {
	return target == ErrTaskFailed
}

// Reason returns the machine-readable reason why a call was rejected, such as "queue_full". It is "gateway" for an HTTP
// error from a proxy, and empty for errors that the client detected itself.
func Reason(err error) string {
	return wire.ReasonOf(err)
}

var kinds = map[wire.Code]error{
	wire.InvalidArgument:    ErrInvalid,
	wire.AlreadyExists:      ErrExists,
	wire.NotFound:           ErrNotFound,
	wire.ResourceExhausted:  ErrFull,
	wire.FailedPrecondition: ErrPrecondition,
	wire.Unauthenticated:    ErrUnauthenticated,
	wire.PermissionDenied:   ErrPermission,
	wire.Unavailable:        ErrUnavailable,
	wire.Unimplemented:      errors.ErrUnsupported,
}

// callError wraps the error of a call in the matching sentinel error.
func callError(what string, err error) error {
	if err == nil {
		return nil
	}
	if kind := kinds[wire.CodeOf(err)]; kind != nil {
		return fmt.Errorf("corndogs: %s: %w: %w", what, kind, err)
	}
	return fmt.Errorf("corndogs: %s: %w", what, err)
}

func errorf(kind error, format string, values ...any) error {
	return fmt.Errorf("corndogs: %w: %w", kind, fmt.Errorf(format, values...))
}
