package corndogs

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	mostErrorBytes = 1024
	// Somebody may have made a circle of them.
	mostCauses  = 10
	longestWait = 365 * 24 * time.Hour
)

// Dead is for a handler to return if no other attempt can help. The task goes to the state "dead", with the error as its last one.
//
// It may be wrapped, as may the errors of [RetryAfter], [NotTried] and [Throttled]. With a nil error, all four still fail the attempt.
func Dead(err error) error {
	return &verdict{cause: err, text: "the handler gave it up", isDead: true}
}

// RetryAfter is for a handler to return: the attempt has failed, and the task waits for so long in place of its backoff. The wait is rounded
// up to whole seconds, from a second to a year.
func RetryAfter(wait time.Duration, err error) error {
	return &verdict{cause: err, text: "the handler asked for another try", wait: wait}
}

// NotTried is [RetryAfter] for work that could not begin, and uses up no attempt.
func NotTried(wait time.Duration, err error) error {
	return &verdict{cause: err, text: "the handler could not begin", wait: wait, isNotTried: true}
}

// Throttled is [NotTried] for an answer such as HTTP's 429, and pauses the limits with these names: until the wait is over, no worker gets a
// task that they count with the same key, such as the same customer.
func Throttled(wait time.Duration, err error, limits ...string) error {
	return &verdict{cause: err, text: "too many requests", wait: wait, isNotTried: true, limits: limits}
}

// verdict is an error that says what becomes of its task.
type verdict struct {
	cause error
	// For want of a cause.
	text               string
	wait               time.Duration
	isDead, isNotTried bool
	limits             []string
}

func (v *verdict) Error() string {
	if v.cause == nil {
		return v.text
	}
	return fmt.Sprint(v.cause)
}

func (v *verdict) Unwrap() error {
	return v.cause
}

// failure is what the server is told of an error, without what the attempt has used.
func failure(task *wire.Task, err error) *wire.Fail {
	fail := &wire.Fail{Target: task.Target(), Message: wire.Cut(describe(err), mostErrorBytes)}
	var said *verdict
	switch {
	case !errors.As(err, &said):
		if task.RetryBackoff == nil {
			fail.RetryAfter = ownBackoff(task)
		}
	case said.isDead:
		fail.RetryAfter = -1
	default:
		fail.RetryAfter = max(wire.Seconds(min(said.wait, longestWait)), 1)
		fail.NotTried, fail.PauseLimits = said.isNotTried, said.limits
	}
	return fail
}

// ownBackoff is for tasks without one, as from the command line: a second that doubles up to five minutes.
func ownBackoff(task *wire.Task) wire.Int {
	// Earlier attempts don't count if none has failed: they were given back by a worker that stopped.
	if task.LastError == "" {
		return 1
	}
	return min(wire.Int(1)<<min(max(task.Attempt-1, 0), 9), 300)
}

// describe adds those causes to an error's text that it doesn't tell itself.
func describe(err error) string {
	text := fmt.Sprint(err)
	for range mostCauses {
		if err = errors.Unwrap(err); err == nil {
			break
		}
		if cause := fmt.Sprint(err); !strings.Contains(text, cause) {
			text += ": " + cause
		}
	}
	return text
}

// misfit gives back a task that another worker may be able to do. If nobody does, as after a rollback, many such tasks would keep the
// workers from all others: so those that come again and again wait for longer.
func misfit(attempt int, err error) error {
	const shortWaits = 5
	return NotTried(min(time.Second<<min(max(attempt-shortWaits, 0), 6), time.Minute), err)
}

// release gives back a task without a failure, so that another worker can have it at once.
func release(task *wire.Task, used map[string]wire.Int, hasBegun bool) wire.Act {
	if len(task.Costs) == 0 && len(used) == 0 {
		// A claim has swapped the two states.
		return &wire.Update{
			Target: task.Target(), NewState: task.AutoTargetState, AutoTargetState: task.CurrentState, Priority: task.Priority, Timeout: -1,
		}
	}
	// Only this way tells limits what it did cost: nothing if it has not begun.
	fail := &wire.Fail{Target: task.Target(), RetryAfter: 1, NotTried: true, Message: "given back before the work on it began"}
	if hasBegun {
		fail.Message, fail.Used = "given back unfinished", map[string]wire.Int{}
		maps.Copy(fail.Used, task.Costs)
		maps.Copy(fail.Used, used)
	}
	return fail
}
