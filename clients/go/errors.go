package corndogs

import (
	"errors"
	"fmt"

	"github.com/catalystcommunity/corndogs/clients/go/internal/link"
	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// The kinds of errors that calls return, for [errors.Is]. The error's text says more.
var (
	// ErrArguments means that a task's arguments wouldn't arrive as they are, or aren't valid. Nothing was sent.
	ErrArguments = errors.New("the arguments don't fit")
	// ErrInvalid means that a request breaks a rule, such as the length of a name.
	ErrInvalid = errors.New("invalid")
	// ErrExists means that another task has the uuid.
	ErrExists = errors.New("exists already")
	// ErrNotFound means that there is no such task, run, schedule or limit.
	ErrNotFound = errors.New("not found")
	// ErrFull means that a queue is full, or a message too long. Nothing was done.
	ErrFull = errors.New("full")
	// ErrPrecondition means that the server refuses the call in its present state. Nothing was done.
	ErrPrecondition = errors.New("not possible now")
	// ErrUnauthenticated means that the token is missing or wrong.
	ErrUnauthenticated = errors.New("unauthenticated")
	// ErrPermission means that the server knows the caller, who may not do this.
	ErrPermission = errors.New("permission denied")
	// ErrUnavailable means that no node answered in time. The call may have been done or not.
	ErrUnavailable = errors.New("unavailable")
	// ErrTaskFailed means that a task is over, but not completed. The error is a [*TaskError].
	ErrTaskFailed = errors.New("the task has failed")
	// ErrResultMissing means that a task is completed, but its result was not kept, or has another type.
	ErrResultMissing = errors.New("the result is missing")
	// ErrClosed means that the client was closed.
	ErrClosed = nodes.ErrClosed
)

// Why the context of a handler has ended, as [context.Cause] tells it.
var (
	// ErrLeaseLost means that the task was canceled, or may be another worker's by now. What the handler returns is dropped.
	ErrLeaseLost = link.ErrLost
	// ErrStopped means that the worker stops, and its grace period is over. The task is given back, whatever the handler returns.
	ErrStopped = errors.New("the worker stops")
	// ErrTimeLimit means that the attempt took longer than its [TimeLimit], and has failed.
	ErrTimeLimit = errors.New("the attempt took longer than its time limit")
)

// TaskError says why a task isn't completed. It is an [ErrTaskFailed].
type TaskError struct {
	UUID string
	// State is "dead", "canceled" or "expired"; for a part of a join, it is empty if the server has forgotten the task.
	State string
	// LastError is what its last failed attempt said.
	LastError string
}

func (e *TaskError) Error() string {
	text := fmt.Sprintf("corndogs: task %s is %s", e.UUID, e.State)
	if e.State == "" {
		text += "no longer known"
	}
	if e.LastError != "" {
		text += ": " + e.LastError
	}
	return text
}

// Is makes it an [ErrTaskFailed].
func (e *TaskError) Is(target error) bool {
	return target == ErrTaskFailed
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

// named gives the error of a call its kind.
func named(what string, err error) error {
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
