// Package memory applies the server's rules for durable steps to tasks that run in place, on a virtual clock.
package memory

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	completed = "completed"
	canceled  = "canceled"
	dead      = "dead"

	never    time.Duration = math.MaxInt64
	maxInbox               = 1000
)

var errStuck = wire.Errorf(wire.InvalidArgument, "the task would wait indefinitely; supply the signal with InPlaceSignal")

// Ending is how a task has ended. The zero value means that it has not.
type Ending struct {
	State    string
	Err      error
	Complete wire.Complete
}

// Host keeps the tasks' records, and runs their handlers.
type Host interface {
	// Record returns an ending if the task exists already.
	Record(*Task) Ending
	// CheckChild returns the error with which a server would reject a child.
	CheckChild(name string, child *wire.Submit) error
	Attempt(*Task) Ending
	Archive(*Task)
	Warn(warning string)
}

// World runs a task, its descendants and their next tasks, one at a time. When none can run, its clock jumps to the
// next deadline or input.
type World struct {
	Host Host
	// Replays restarts a handler after each value.
	Replays bool
	// Signals are supplied to every task.
	Signals []wire.Step

	// Not held while a handler runs.
	mu   sync.Mutex
	now  time.Duration
	live []*Task
	// The submitted task, or the last of its next tasks.
	root *Task
	err  error
	// Counts the cancellations, each of which may let another task run.
	changes int
}

// Run returns the error of the task, or of its next tasks.
func (w *World) Run(request *wire.Submit) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.root = &Task{Request: request}
	for w.add(w.root); w.step(); {
	}
	if w.root.ending.State == "" {
		return cmp.Or(w.err, error(errStuck))
	}
	return cmp.Or(w.root.ending.Err, w.err)
}

func (w *World) after(span time.Duration) time.Duration {
	return w.now + min(max(span, 0), never-w.now-1)
}

func (w *World) add(t *Task) {
	t.world, t.waits = w, map[string]*openWait{}
	if t.steps == nil {
		t.steps = map[string]wire.Step{}
	}
	for _, input := range t.Request.Inputs {
		t.inputs = append(t.inputs, wire.Input{At: w.after(input.At), Step: input.Step})
	}
	slices.SortStableFunc(t.inputs, func(a, b wire.Input) int { return cmp.Compare(a.At, b.At) })
	for _, signal := range w.Signals {
		t.accept(signal)
	}
	w.live = append(w.live, t)
	if ending := w.Host.Record(t); ending.State != "" {
		t.end(ending)
	}
	t.takeInputs()
}

// step runs the tasks that are ready, or else advances the clock. It returns false if nothing is left to happen.
func (w *World) step() (hasChanged bool) {
	for _, t := range slices.Clone(w.live) {
		if t.isRunning || t.ending.State != "" {
			continue
		}
		before := w.changes
		if t.awaited != nil && !t.resolve(t.awaited) {
			hasChanged = hasChanged || w.changes != before
			continue
		}
		t.awaited, t.isRunning, hasChanged = nil, true, true
		var ending Ending
		// A replay continues immediately, so that it doesn't change the order of events.
		for ending.State == "" && t.ending.State == "" && t.awaited == nil {
			ending = w.attempt(t)
		}
		if t.isRunning = false; ending.State != "" && t.ending.State == "" {
			t.end(ending)
		}
	}
	return hasChanged || w.advance()
}

func (w *World) attempt(t *Task) Ending {
	w.mu.Unlock()
	defer w.mu.Lock()
	return w.Host.Attempt(t)
}

// advance applies the earliest input or deadline. An input precedes a deadline of the same time.
func (w *World) advance() bool {
	next, apply := never, func() {}
	for _, t := range w.live {
		if len(t.inputs) > 0 && t.inputs[0].At <= next {
			next, apply = t.inputs[0].At, t.takeInputs
		}
		for _, wait := range t.opened {
			if wait.deadline < next && t.waits[wait.name] == wait {
				next, apply = wait.deadline, func() { t.timeOut(wait.name) }
			}
		}
	}
	if next == never {
		return false
	}
	w.now = next
	apply()
	return true
}

func (t *Task) takeInputs() {
	for ; len(t.inputs) > 0 && t.inputs[0].At <= t.world.now; t.inputs = t.inputs[1:] {
		t.accept(t.inputs[0].Step)
	}
}

func (t *Task) accept(input wire.Step) {
	switch wait := t.waits[input.Name]; {
	case input.Source == wire.FromCanceled:
		t.cancel()
	case len(input.Value) > wire.MaxValueBytes, len(t.inbox) == maxInbox && input.Source == wire.FromMessage:
		t.world.err = errors.New("a signal or message is too large, or the inbox is full")
	case input.Source == wire.FromMessage:
		input.Number = t.number
		t.inbox = append(t.inbox, input)
	case t.steps[input.Name].Source == "" && (wait == nil || wait.isSignal):
		t.write(input)
	}
}

func (t *Task) cancel() {
	if t.ending.State != "" || t.isCanceling.Load() {
		return
	}
	t.world.changes++
	if t.isCanceling.Store(true); !t.handlesCancel {
		t.world.Host.Archive(t)
		t.end(Ending{State: canceled})
	}
}

func (t *Task) end(ending Ending) {
	t.ending, t.world.live = ending, slices.DeleteFunc(t.world.live, func(each *Task) bool { return each == t })
	for _, wait := range t.opened {
		if wait.child != nil && ending.State == canceled {
			wait.child.cancel()
		}
	}
	next, result := ending.Complete.NextTask, string(ending.Complete.Result)
	if next != nil && t.isCanceling.Load() && t.hasKeyOf(next) && !t.hasFunctionOf(next) {
		next = nil
	}
	if t.parent != nil && (next == nil || result != "" && result != "null") {
		if ending.State != canceled || !t.parent.isStopping {
			t.parent.reportChild()
		}
		t.parent = nil
	}
	if next != nil {
		t.handOver(next)
	}
}

func (t *Task) hasKeyOf(next *wire.Submit) bool {
	return next.UniqueKey != "" && next.UniqueKey == t.Request.UniqueKey && next.Queue == t.Request.Queue
}

func (t *Task) hasFunctionOf(next *wire.Submit) bool {
	return next.Metadata["function"] == t.Request.Metadata["function"]
}

// handOver submits a next task. With the same unique key, it inherits what this task has left unread.
func (t *Task) handOver(request *wire.Submit) {
	next := &Task{Request: request, parent: t.parent, steps: map[string]wire.Step{}}
	if t.parent != nil {
		t.parent.child, request.KeepResult = next, true
	}
	if t == t.world.root {
		t.world.root = next
	}
	if t.hasKeyOf(request) {
		for _, step := range t.values() {
			if step.Source == wire.FromSignal && !slices.Contains(t.ending.Complete.ReadSignals.Names, step.Name) {
				// It keeps its number, which races compare with those of the inherited messages.
				step.Order, step.WasAwaited = wire.Optional, false
				next.steps[step.Name], next.bytes = step, next.bytes+len(step.Value)
			}
		}
		next.inputs, next.inbox, next.number = slices.Clone(t.inputs), t.inbox, t.number
		next.handlesCancel = t.handlesCancel && t.hasFunctionOf(request)
		next.isCanceling.Store(t.isCanceling.Load())
	}
	t.world.add(next)
}
