package memory

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Ends the test of a step that is retried indefinitely.
const maxFailures = 10_000

// Task implements steps.Store.
type Task struct {
	Request *wire.Submit

	world  *World
	parent *openWait
	ending Ending
	steps  map[string]wire.Step
	number wire.Int
	bytes  int
	waits  map[string]*openWait
	// All waits so far, in order.
	opened  []*openWait
	awaited *wire.Suspend
	inputs  []wire.Input
	inbox   []wire.Step
	// The order of the values that end waits.
	order        string
	openedLosers int
	// Why a child was rejected, which makes the task dead.
	rejection error

	isRunning, handlesCancel, wasTold bool
	// The host reads it while the world is locked.
	isCanceling atomic.Bool
}

// Parent returns the request of the task that waits for this one, or nil.
func (t *Task) Parent() *wire.Submit {
	if t.parent == nil {
		return nil
	}
	return t.parent.task.Request
}

// Linger implements steps.Store.
func (*Task) Linger() time.Duration { return 20 * time.Millisecond }

// IsStopping implements steps.Store.
func (*Task) IsStopping() bool { return false }

// WarnOnce implements steps.Store.
func (t *Task) WarnOnce(warning string) { t.world.Host.Warn(warning) }

func (t *Task) lock() (unlock func()) {
	t.world.mu.Lock()
	return t.world.mu.Unlock
}

// IsCanceling implements steps.Store.
func (t *Task) IsCanceling() bool {
	return t.isCanceling.Load()
}

// IsCanceled reports whether the task ends as canceled if its handler completes it.
func (t *Task) IsCanceled() bool {
	defer t.lock()()
	return t.wasTold
}

// ClearSteps discards all values and waits, except for the unread signals.
func (t *Task) ClearSteps(readSignals []string) {
	defer t.lock()()
	for name, step := range t.steps {
		if step.Source != wire.FromSignal || slices.Contains(readSignals, name) {
			t.bytes -= len(step.Value)
			delete(t.steps, name)
		} else {
			step.Order, step.WasAwaited = wire.Optional, false
			t.steps[name] = step
		}
	}
	for _, wait := range t.opened {
		if wait.child != nil {
			wait.child.parent = nil
		}
	}
	clear(t.waits)
	t.opened, t.order, t.handlesCancel = nil, "", false
}

// Load implements steps.Store.
func (t *Task) Load() (wire.Steps, error) {
	defer t.lock()()
	all := wire.Steps{Steps: t.values()}
	for name := range t.waits {
		all.Waits = append(all.Waits, wire.Wait{Name: name})
	}
	return all, nil
}

// Begin implements steps.Store.
func (t *Task) Begin(request wire.BeginStep) (wire.Step, error) {
	defer t.lock()()
	t.catch(request.Caught)
	t.handlesCancel = request.OnCancel != ""
	switch known := t.steps[request.Name]; {
	case known.IsFinal():
	case t.deliversCancel(request.OnCancel):
		t.deliverCancel(request.Name)
	case known.Source == "":
		t.write(wire.Step{Name: request.Name, Source: wire.Pending})
	}
	return t.steps[request.Name], nil
}

// Save implements steps.Store.
func (t *Task) Save(request wire.SaveStep) (wire.Step, error) {
	defer t.lock()()
	step := wire.Step{Name: request.Name, Value: request.Value, Source: wire.FromWorker, Order: request.Order}
	if request.Failure != nil {
		step.Source, step.Failure = wire.FromFailure, *request.Failure
		if step.Failure.HasPolicy = true; step.Failure.Count < cmp.Or(request.Retry.MaxAttempts, maxFailures) {
			step.Source, step.IsBackingOff, step.Order = wire.Pending, true, ""
		}
	}
	if t.write(step); step.IsBackingOff {
		t.addWait(step.Name).deadline = t.world.after(delay(request.Retry.Backoff, step.Failure.Count))
	}
	return t.steps[step.Name], t.response()
}

// Suspend implements steps.Store. The root's handler runs the other tasks meanwhile, so that it needs no replay.
func (t *Task) Suspend(request wire.Suspend) (found []wire.Step, err error) {
	defer t.lock()()
	t.catch(request.Caught)
	if t.order = request.Order; request.Race != "" {
		return t.race(request), t.response()
	} else if request.Poll != nil {
		return t.poll(request), t.check()
	}
	t.handlesCancel = request.Waits[0].OnCancel != ""
	for !t.resolve(&request) && !request.KeepsLease && t.check() == nil {
		if t != t.world.root {
			t.awaited = &request
			return nil, steps.ErrSuspended
		}
		if !t.world.step() {
			return nil, errStuck
		}
		if t.ending.State != "" {
			return nil, steps.ErrSuspended
		}
	}
	for _, wait := range request.Waits {
		if step, ok := t.steps[wait.Name]; ok {
			found = append(found, step)
		}
	}
	return found, t.response()
}

func (t *Task) response() error {
	if err := t.check(); err != nil || !t.world.Replays {
		return err
	}
	return steps.ErrSuspended
}

func (t *Task) check() error {
	if len(t.steps)+len(t.waits) > wire.MaxValues || t.bytes > wire.MaxTaskBytes {
		return wire.Errorf(wire.InvalidArgument, "a task has at most %d values and %d bytes", wire.MaxValues, wire.MaxTaskBytes)
	}
	return t.rejection
}

func (t *Task) values() []wire.Step {
	return slices.SortedFunc(maps.Values(t.steps), func(a, b wire.Step) int { return cmp.Compare(a.Number, b.Number) })
}

func (t *Task) write(step wire.Step) {
	wait := t.waits[step.Name]
	if wait != nil && wait.child != nil {
		step.ChildUUID = wait.child.Request.UUID
	}
	t.number, t.bytes = t.number+1, t.bytes+len(step.Value)-len(t.steps[step.Name].Value)
	step.Number, step.WasAwaited = t.number, wait != nil
	if step.Source == wire.FromSignal && wait == nil {
		step.Order = wire.Optional
	} else if step.IsFinal() && step.Source != wire.FromFailure {
		step.Order = cmp.Or(step.Order, t.order, wire.Sequential)
	}
	t.steps[step.Name] = step
	delete(t.waits, step.Name)
}

// catch makes each failure final, since a task has one attempt.
func (t *Task) catch(all []wire.Caught) {
	for _, caught := range all {
		if caught.Failure != nil {
			t.write(wire.Step{Name: caught.Name, Source: wire.FromFailure, Failure: *caught.Failure, Value: caught.Value})
		}
		step := t.steps[caught.Name]
		step.IsHandled = true
		t.steps[caught.Name] = step
	}
}

func (t *Task) deliversCancel(onCancel string) bool {
	return t.isCanceling.Load() && onCancel == wire.Strict
}

func (t *Task) deliverCancel(name string) {
	t.wasTold = true
	t.write(wire.Step{Name: name, Source: wire.FromCanceled})
}

func delay(backoff *wire.Backoff, failures wire.Int) time.Duration {
	backoff = cmp.Or(backoff, &wire.Backoff{})
	growth := math.Pow(float64(cmp.Or(backoff.FactorPercent, 200))/100, float64(failures-1))
	return wire.Int(min(float64(max(backoff.Initial, 1))*growth, float64(cmp.Or(backoff.Cap, 365*24*3600)))).Duration()
}
