package corndogs

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// MoveOption changes a task in [Job.Move].
type MoveOption func(*wire.Move) error

// MoveArgs replaces the task's arguments with those for its next stage: a struct, a map or [Raw].
func MoveArgs[A any](arguments A) MoveOption {
	return func(move *wire.Move) (err error) {
		move.Payload, err = encodeArguments(&arguments)
		return err
	}
}

// MovePriority replaces the task's priority.
func MovePriority(priority int64) MoveOption {
	return func(move *wire.Move) error {
		move.Priority = (*wire.Int)(&priority)
		return nil
	}
}

// Move moves the task to a state instead of completing it, unless the handler fails. There, the task waits for the
// workers of its next stage; see [InState]. It keeps its arguments and its priority, unless the options replace them.
//
// The handler's result is discarded. Its durable steps are deleted, so that the next stage doesn't replay them; unread
// signals and messages stay. The last call counts. A move that is invalid, or is combined with [Job.Next] or
// [Job.Gather], makes the task dead.
func (j *Job) Move(state string, options ...MoveOption) {
	if !j.isRunning("Move") {
		return
	}
	if j.journal.IsRunning() && isInStep() {
		j.journal.Store.WarnOnce(fmt.Sprintf("function %q: a replay skips a saved step, and loses a Move inside it; call it in the handler", j.Task.Function))
	}
	move := &wire.Move{Target: j.task.Target(), NewState: state}
	err := checkNextState(j.task, state)
	for _, option := range options {
		err = errors.Join(err, option(move))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.move, j.moveErr = move, err
}

func checkNextState(task *wire.Task, state string) error {
	switch {
	case state == "":
		return errors.New("the state must not be empty")
	case state == task.CurrentState:
		return fmt.Errorf("%q is the task's working state; name the state of the next stage", state)
	case slices.Contains([]string{StateCompleted, StateCanceled, StateExpired, StateDead}, state):
		return fmt.Errorf("%q is not a stage; to end the task, return nil or Dead", state)
	}
	return nil
}

// requestedMove returns the handler's move, or nil if there is none.
func (j *Job) requestedMove() (*wire.Move, error) {
	j.mu.Lock()
	move, err, used, hasNext := j.move, j.moveErr, maps.Clone(j.used), len(j.next) > 0 || j.nextErr != nil
	j.mu.Unlock()
	switch {
	case move == nil, j.journal.HasRaisedCancel.Load():
		// A task whose handler has received ErrCanceled ends, instead of reaching its next stage.
		return nil, nil
	case err != nil:
	case hasNext:
		err = errors.New("it cannot be combined with Next or Gather, which need a completion")
	default:
		move.ClearSteps, move.ReadSignals, move.Used = true, j.journal.ReadSignals(true), used
	}
	if err != nil {
		return nil, errorf(ErrInvalid, "Move: %w", err)
	}
	return move, nil
}
