package steps

import (
	"cmp"
	"fmt"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Work is a step's function.
type Work struct {
	FallbackMaxAttempts wire.Int
	// Call returns the request to send. With an error, nothing is sent, and the request describes the step's failure,
	// unless the function was interrupted.
	Call func() (wire.SaveStep, error)
}

// Run returns the final value of a reserved name. While there is none, it calls the function and saves its outcome.
func (o *Operation) Run(work Work) (step wire.Step, err error) {
	j := o.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	for err == nil {
		switch step = j.steps[o.Name]; {
		case step.IsBackingOff:
			err = o.wait([]wire.Wait{{Name: o.Name, OnCancel: o.OnCancel}}, true)
		case !j.mayRun(o.Name):
			return step, o.takeTurn()
		case j.Halted() != nil:
			err = j.Halted()
		case j.Store.IsStopping() && !o.IsNested:
			err = j.whileRunning(o.Name, func() error { return j.flush(o.Name) })
			for len(j.running) > 0 {
				j.changed.Wait()
			}
			err = cmp.Or(err, j.Halt(ErrStopped))
		default:
			err = j.whileRunning(o.Name, func() error { return o.try(work) })
		}
	}
	// The handler may retry a step that has failed.
	j.usedNames[o.Name] = false
	return step, err
}

// Write saves a value that no function computes, unless the name has one. It returns the stored step.
func (o *Operation) Write(request wire.SaveStep) (step wire.Step, err error) {
	j := o.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	request.Name, request.Order = o.Name, j.stepOrder(o.IsNested)
	// A false patch was saved later than the values that follow it in the code.
	if step, err = j.write(request, o.OnCancel); err == nil && !(request.IsMarker && string(step.Value) == "false") {
		err = o.takeTurn()
	}
	return step, err
}

// Mark is like Write, for a decision within another operation.
func (j *Journal) Mark(name string, value []byte) (wire.Step, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.write(wire.SaveStep{Name: name, Value: value, IsMarker: true, Order: j.stepOrder(true)}, "")
}

// setMarker halts the journal if it fails. The caller must hold the lock, as for all functions below.
func (j *Journal) setMarker(name string) {
	_, _ = j.write(wire.SaveStep{Name: name, Value: []byte("true"), IsMarker: true, Order: j.stepOrder(true)}, "")
}

func (j *Journal) write(request wire.SaveStep, onCancel string) (step wire.Step, err error) {
	if err = j.Halted(); err == nil && j.mayRun(request.Name) {
		err = j.whileRunning(request.Name, func() error {
			if !request.IsMarker && (j.announce(request.Name, onCancel) != nil || !j.mayRun(request.Name)) {
				return j.Halted()
			}
			return j.save(request)
		})
	}
	if step = j.steps[request.Name]; err != nil || step.Source == wire.FromCanceled && !request.IsMarker {
		return step, err
	}
	return step, j.CheckSource(step, wire.FromWorker)
}

// announce begins a step, if the server needs to know. A cancellation may then take the step's place.
func (j *Journal) announce(name, onCancel string) error {
	caught := j.dueBefore(name)
	if len(caught) == 0 && onCancel == "" {
		return nil
	}
	return j.begin(wire.BeginStep{Name: name, OnCancel: onCancel, Caught: caught})
}

// whileRunning delays suspensions.
func (j *Journal) whileRunning(name string, action func() error) error {
	count := len(j.steps) + len(j.openWaits)
	for other := range j.running {
		if !j.knows(other) {
			count++
		}
	}
	if count >= wire.MaxValues && !j.knows(name) {
		return j.Fail(name, fmt.Sprintf("a task has at most %d values", wire.MaxValues))
	}
	j.running[name] = true
	j.runningCount.Add(1)
	j.touch()
	defer func() {
		delete(j.running, name)
		j.runningCount.Add(-1)
		j.touch()
		j.changed.Broadcast()
	}()
	return action()
}

func (o *Operation) try(work Work) (err error) {
	j, name := o.journal, o.Name
	if caught := j.dueBefore(name); len(caught) > 0 || o.OnCancel != "" {
		if err := j.begin(wire.BeginStep{Name: name, OnCancel: o.OnCancel, Caught: caught}); err != nil || !j.mayRun(name) {
			return err
		}
	}
	var request wire.SaveStep
	j.unlocked(func() { request, err = work.Call() })
	if request.Name, request.Order = name, j.stepOrder(o.IsNested); request.Failure != nil {
		request.Failure.Count = j.steps[name].Failure.Count + 1
	}
	if err == nil {
		return j.save(request)
	}
	if request.Failure != nil && !o.IsNested {
		j.raised = append(j.raised, raisedError{name, request.Failure.Message})
		j.ReplaysLastAttempt.Store(j.steps[name].Source == wire.FromFailure)
		j.unreported[name] = wire.Caught{Name: name, Failure: request.Failure, FallbackMaxAttempts: work.FallbackMaxAttempts, Value: request.Value}
	}
	return err
}

// dueBefore returns the caught errors that must be durable before this step begins.
func (j *Journal) dueBefore(name string) []wire.Caught {
	delete(j.unreported, name)
	if caught := j.caught(); hasUnsaved(caught) || !j.knows(name) {
		return caught
	}
	return nil
}

// flush reports the caught errors before a step that won't run. If it were begun, it would run despite a cancellation.
func (j *Journal) flush(name string) error {
	if caught := j.dueBefore(name); len(caught) > 0 {
		j.poll(name, wire.Suspend{Caught: caught})
	}
	return j.Halted()
}

func (j *Journal) begin(request wire.BeginStep) (err error) {
	var step wire.Step
	if j.unlocked(func() { step, err = j.Store.Begin(request) }); err != nil {
		return j.rejected(request.Name, err)
	}
	j.reported(request.Caught)
	j.record(step)
	return nil
}

func (j *Journal) save(request wire.SaveStep) (err error) {
	if size := len(request.Value); size > wire.MaxValueBytes {
		return j.Fail(request.Name, fmt.Sprintf("the value is too large: %d bytes, maximum %d", size, wire.MaxValueBytes))
	}
	request.HasDiverged = j.task.FailedAttempts > 0 &&
		j.hasUnasked(func(step wire.Step) bool { return step.Source == wire.FromWorker && step.Attempt == j.task.Attempt-1 })
	var step wire.Step
	if j.unlocked(func() { step, err = j.Store.Save(request) }); err != nil {
		return j.rejected(request.Name, err)
	}
	// A stored failure that still permits a run must not start one that the handler didn't ask for.
	step.Failure.HasPolicy = step.Failure.HasPolicy || request.Retry != nil
	j.record(step)
	if now := time.Now(); !request.IsMarker && request.Failure == nil {
		j.savedAt.Store(&now)
		j.HasProgress.CompareAndSwap(false, !request.HasDiverged && !j.hasCaught)
	}
	return nil
}
