package corndogs

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	maxErrorBytes  = 1024
	maxDetailBytes = 255
	maxStackBytes  = 8 << 10
	maxCausesBytes = 8 << 10
	// A chain of causes may contain a cycle.
	maxCauses = 10
	maxWait   = 365 * 24 * time.Hour
)

// Dead returns an error with which a handler fails its task permanently. The task moves to the state "dead" (the
// dead-letter queue), with err as its last error.
//
// The returned error may be wrapped, as may those of [RetryAfter], [NotTried] and [Throttled]. All four fail the
// attempt even if err is nil.
func Dead(err error) error {
	return &retryDirective{cause: err, text: "the handler marked the task as dead", isDead: true}
}

// RetryAfter returns an error with which a handler fails the attempt and has the task retried after wait, instead of
// after its backoff. The delay is rounded up to whole seconds, from one second to one year.
func RetryAfter(wait time.Duration, err error) error {
	return &retryDirective{cause: err, text: "the handler requested a retry", wait: wait}
}

// NotTried is like [RetryAfter], but doesn't count as an attempt. Use it when the work could not start.
func NotTried(wait time.Duration, err error) error {
	return &retryDirective{cause: err, text: "the handler could not start", wait: wait, isNotTried: true}
}

// Throttled is like [NotTried], for responses such as HTTP 429. It also pauses the named limits for this task's key,
// such as its customer: until wait has elapsed, no worker receives a task that they count under that key.
func Throttled(wait time.Duration, err error, limits ...string) error {
	return &retryDirective{cause: err, text: "too many requests", wait: wait, isNotTried: true, limits: limits}
}

// retryDirective is an error that specifies whether and when its task is retried.
type retryDirective struct {
	cause error
	// The message to use if there is no cause.
	text               string
	wait               time.Duration
	isDead, isNotTried bool
	limits             []string
}

func (v *retryDirective) Error() string {
	if v.cause == nil {
		return v.text
	}
	return fmt.Sprint(v.cause)
}

func (v *retryDirective) Unwrap() error {
	return v.cause
}

// failure converts an error to the request that fails the task, without the attempt's usage and the fallbacks.
func failure(task *wire.Task, err error) *wire.Fail {
	fail := &wire.Fail{Target: task.Target(), Message: wire.Truncate(describe(err), maxErrorBytes), ErrorDetails: detailsOf(err)}
	var said *retryDirective
	if errors.As(err, &said) {
		fail.RetryAfter = max(wire.Seconds(min(said.wait, maxWait)), 1)
		fail.NotTried, fail.PauseLimits = said.isNotTried, said.limits
		if said.isDead {
			fail.RetryAfter = -1
		}
	}
	return fail
}

// describe returns an error's text, followed by any causes that the text doesn't already include.
func describe(err error) string {
	text := fmt.Sprint(err)
	for range maxCauses {
		if err = errors.Unwrap(err); err == nil {
			break
		}
		if cause := fmt.Sprint(err); !strings.Contains(text, cause) {
			text += ": " + cause
		}
	}
	return text
}

// detailsOf names the outermost type that is not a plain wrapper. Errors that record a stack print it with %+v.
func detailsOf(err error) *wire.ErrorDetails {
	for range maxCauses {
		_, isDirective := err.(*retryDirective)
		_, isCopy := err.(*errorCopy)
		if !isDirective && !isCopy && fmt.Sprintf("%T", err) != "*fmt.wrapError" || errors.Unwrap(err) == nil {
			break
		}
		err = errors.Unwrap(err)
	}
	details := &wire.ErrorDetails{ErrorType: wire.Truncate(fmt.Sprintf("%T", err), maxDetailBytes)}
	if _, isTimeout := err.(steps.TimeoutError); isTimeout {
		details.ErrorType = "TimeoutError"
	}
	if verbose := fmt.Sprintf("%+v", err); verbose != fmt.Sprint(err) {
		details.StackTrace = wire.Truncate(verbose, maxStackBytes)
	}
	return details
}

// StepError is the saved final failure of a [Step]. It matches [ErrStepFailed], and any error that has the type and the
// text of one of its original causes. If the handler returns it, the task becomes dead.
type StepError struct {
	Name, ErrorType, Message string
	// Count is the number of times that the step has failed.
	Count int

	hasPolicy bool
	causes    []string
}

func stepErrorOf(step wire.Step) *StepError {
	// A worker in another language stores something else.
	causes, _ := decodeValue[[]string](step.Value)
	return &StepError{step.Name, step.Failure.ErrorType, step.Failure.Message, int(step.Failure.Count), step.Failure.HasPolicy, causes}
}

func (e *StepError) Error() string {
	if !e.hasPolicy {
		// The first run saw the original error.
		return e.Message
	}
	return fmt.Sprintf("step %q failed on attempt %d: %s", e.Name, e.Count, e.Message)
}

// Is implements the matching for [errors.Is].
func (e *StepError) Is(target error) bool {
	return target == ErrStepFailed || target != ErrCanceled && slices.Contains(e.causes, fingerprint(target))
}

// fingerprint is short enough that maxCauses of them fit into a saved failure, even if JSON escapes every byte.
func fingerprint(err error) string {
	return wire.Truncate(fmt.Sprintf("%T: %v", err, err), 130)
}

// encodeCauses lists the fingerprints of all causes, and optionally the fields of those that fit.
func encodeCauses(err error, withFields bool) []byte {
	var entries []string
	causes := causesOf(err, maxCauses)
	for _, cause := range causes {
		entries = append(entries, fingerprint(cause))
	}
	if withFields {
		for _, cause := range causes {
			if fields, ok := encodeFields(cause); ok && len(jsonOf(entries))+len(jsonOf(fields)) < maxCausesBytes {
				entries = append(entries, fields)
			}
		}
	}
	encoded, _ := encode(&entries)
	return encoded
}

// causesOf lists the first errors of an error's tree.
func causesOf(err error, most int) []error {
	all := []error{err}
	for at := 0; at < len(all) && len(all) < most; at++ {
		all = append(all, unwrap(all[at])...)
	}
	return all[:min(len(all), most)]
}

func unwrap(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	if cause := errors.Unwrap(err); cause != nil {
		return []error{cause}
	}
	return nil
}

// isOnlyCanceled is false if the handler has joined ErrCanceled with another error, such as that of a compensation.
func isOnlyCanceled(err error) bool {
	isOther := func(cause error) bool { return cause != ErrCanceled && len(unwrap(cause)) == 0 }
	return errors.Is(err, ErrCanceled) && !slices.ContainsFunc(causesOf(err, maxCauses*wire.MaxValues), isOther)
}

// ChildrenError is the error of [CallAll]. It wraps [ErrCanceled] if that occurred, and otherwise the first failure.
type ChildrenError struct {
	// Errs has each child's error, which is nil if the child has returned its result.
	Errs []error
}

func (e *ChildrenError) Error() string {
	return fmt.Sprint(e.Unwrap())
}

func (e *ChildrenError) Unwrap() error {
	if slices.Contains(e.Errs, ErrCanceled) {
		return ErrCanceled
	}
	return cmp.Or(e.Errs...)
}
