package memory

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const maxOpenedLosers = 32

type openWait struct {
	task, child *Task
	name        string
	deadline    time.Duration
	isSignal    bool
	// Whether the task's own cancellation has been passed to the child.
	isStopping bool
}

func (t *Task) addWait(name string) *openWait {
	wait := &openWait{task: t, name: name, deadline: never}
	t.waits[name], t.opened = wait, append(t.opened, wait)
	return wait
}

func (w *openWait) reportChild() {
	ending := w.child.ending
	step := wire.Step{Name: w.name, Source: wire.FromChild, ChildOutcome: ending.State, Value: ending.Complete.Result, ChildError: ending.Complete.ResultMissing}
	if ending.Err != nil {
		step.ChildError = ending.Err.Error()
	} else if w.task.bytes+len(step.Value) > wire.MaxTaskBytes {
		step.Value, step.ChildError = nil, "the result exceeds the limit on its parent's values"
	}
	w.task.write(step)
}

func (t *Task) timeOut(name string) {
	step := t.steps[name]
	step.Name, step.Source, step.IsBackingOff = name, cmp.Or(step.Source, wire.FromTimeout), false
	t.write(step)
}

// resolve writes the values that are available now, opens the new waits, and reports whether the condition holds.
func (t *Task) resolve(request *wire.Suspend) bool {
	var open []wire.Wait
	holds := func() bool {
		open = t.unmet(request.Waits)
		return len(open) == 0 || len(open) < len(request.Waits) && !request.WaitForAll
	}
	if holds() || t.passCancel(open) || t.receive(open, t.number+1) != nil {
		return holds()
	}
	for _, wait := range open {
		t.open(wait)
	}
	return holds()
}

func (t *Task) unmet(waits []wire.Wait) []wire.Wait {
	return slices.DeleteFunc(slices.Clone(waits), func(wait wire.Wait) bool {
		return t.steps[wait.Name].Source != "" && !t.steps[wait.Name].IsBackingOff
	})
}

// race saves the earliest alternative, and starts the deadlines of the others.
func (t *Task) race(request wire.Suspend) []wire.Step {
	if leader := earliestValue(t.steps, request.Waits); leader.Source != wire.FromMessage {
		t.receive(t.unmet(request.Waits), leader.Number)
	}
	winner := earliestValue(t.steps, request.Waits)
	value, _ := json.Marshal(winner.Name)
	t.write(wire.Step{Name: request.Race, Source: wire.FromWorker, Value: value, Order: wire.Optional})
	for _, wait := range t.unmet(request.Waits) {
		if t.waits[wait.Name] == nil && wait.Topic == "" && wait.Timeout >= 0 && t.openedLosers < maxOpenedLosers {
			t.openedLosers++
			t.open(wait)
		}
	}
	return []wire.Step{winner, t.steps[request.Race]}
}

func (t *Task) poll(request wire.Suspend) []wire.Step {
	for _, wait := range t.unmet(request.Waits) {
		if !t.deliversCancel(wait.OnCancel) {
			t.open(wait)
		}
	}
	return slices.DeleteFunc(t.values(), func(step wire.Step) bool { return !step.IsFinal() || step.Number < request.Poll.FromNumber })
}

// passCancel delivers a pending cancellation once the awaited children have ended. It reports whether there is one.
func (t *Task) passCancel(open []wire.Wait) bool {
	raising := slices.DeleteFunc(slices.Clone(open), func(wait wire.Wait) bool { return !t.deliversCancel(wait.OnCancel) })
	hasLiveChild := false
	for _, wait := range raising {
		if known := t.waits[wait.Name]; known != nil && known.child != nil {
			known.isStopping = true
			known.child.cancel()
			hasLiveChild = hasLiveChild || known.child.ending.State == ""
		}
	}
	for _, wait := range raising {
		if !hasLiveChild {
			t.deliverCancel(wait.Name)
		}
	}
	return len(raising) > 0
}

// receive takes the oldest awaited message, if it arrived before the value with this number.
func (t *Task) receive(open []wire.Wait, before wire.Int) []wire.Step {
	for at, message := range t.inbox {
		receiver := slices.IndexFunc(open, func(wait wire.Wait) bool { return wait.Topic == message.Topic })
		if receiver >= 0 && message.Number < before {
			message.Name, t.inbox = open[receiver].Name, slices.Delete(t.inbox, at, at+1)
			t.write(message)
			return []wire.Step{t.steps[message.Name]}
		}
	}
	return nil
}

func (t *Task) open(wait wire.Wait) {
	switch known := t.waits[wait.Name]; {
	case wait.CancelChild != "":
		t.cancelChild(wait)
	case known != nil:
		if known.child != nil && known.child.ending.State != "" {
			known.reportChild()
		} else if known.child == nil && known.deadline == never && wait.Timeout != 0 {
			known.deadline = t.world.after(max(wait.Timeout, 0).Duration())
		}
	case wait.Timeout < 0:
		t.timeOut(wait.Name)
	case wait.Child != nil:
		t.submitChild(wait)
	default:
		known = t.addWait(wait.Name)
		if known.isSignal = !wait.IsSleep && wait.Topic == ""; wait.Timeout > 0 {
			known.deadline = t.world.after(wait.Timeout.Duration())
		}
	}
}

func (t *Task) submitChild(wait wire.Wait) {
	if t.rejection = cmp.Or(t.rejection, t.world.Host.CheckChild(wait.Name, wait.Child)); t.rejection != nil {
		return
	}
	if !wait.HasOwnPriority {
		wait.Child.Priority = t.Request.Priority
	}
	opened := t.addWait(wait.Name)
	opened.child = &Task{Request: wait.Child, parent: opened}
	t.world.add(opened.child)
}

func (t *Task) cancelChild(wait wire.Wait) {
	if known := t.waits[wait.CancelChild]; known != nil && known.child != nil {
		if known.child.cancel(); known.child.ending.State == "" {
			return
		}
	}
	if t.steps[wait.CancelChild].Source == "" {
		t.write(wire.Step{Name: wait.CancelChild, Source: wire.FromChild, ChildOutcome: canceled})
	}
	t.write(wire.Step{Name: wait.Name, Source: wire.FromChild, ChildOutcome: cmp.Or(t.steps[wait.CancelChild].ChildOutcome, canceled)})
}

// earliestValue prefers a message, which a race receives only if it was sent before the other values.
func earliestValue(values map[string]wire.Step, waits []wire.Wait) (earliest wire.Step) {
	for _, wait := range waits {
		if step, ok := values[wait.Name]; step.Source == wire.FromMessage {
			return step
		} else if ok && (earliest.Source == "" || step.Number < earliest.Number) {
			earliest = step
		}
	}
	return earliest
}
