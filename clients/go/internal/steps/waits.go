package steps

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	minPollInterval, maxPollInterval = time.Second, 10 * time.Second
	pollsPerTimeout                  = 20
)

// condition is what an operation waits for.
type condition struct {
	waits []wire.Wait
	// The errors that preceded the wait. Later ones belong to other goroutines, which may not catch them.
	caught            []wire.Caught
	forAll, wasPolled bool
}

// Wait returns nil in the operation's turn, once all waits have values; otherwise, it suspends the task. Concurrent
// waits share one suspension.
func (o *Operation) Wait(waits []wire.Wait) error {
	o.journal.mu.Lock()
	defer o.journal.mu.Unlock()
	if err := o.wait(waits, true); err != nil {
		return err
	}
	return o.takeTurn()
}

// Start submits a child without waiting for it, and reports whether a cancellation has prevented that.
func (o *Operation) Start(wait wire.Wait) (isCanceled bool, err error) {
	j := o.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.Halted() == nil && !j.knows(wait.Name) {
		j.openWaits[wait.Name] = true
		j.sendWaits(wait.Name, wire.Suspend{Waits: []wire.Wait{wait}, KeepsLease: true, Caught: j.caught()})
	}
	// If the child was submitted, the cancellation was delivered at a later wait for it.
	step := j.steps[wait.Name]
	if isCanceled = step.Source == wire.FromCanceled && step.ChildUUID == ""; !isCanceled {
		o.Events = nil
	}
	return isCanceled, cmp.Or(j.Halted(), o.takeTurn())
}

func (o *Operation) wait(waits []wire.Wait, forAll bool) error {
	j := o.journal
	o.blockedOn = &condition{waits: waits, forAll: forAll}
	defer func() { o.blockedOn = nil }()
	if slices.ContainsFunc(waits, func(wait wire.Wait) bool { return !j.knows(wait.Name) }) {
		o.blockedOn.caught = j.caught()
	}
	for j.touch(); j.load(o.Name) == nil && j.interruption() == nil && o.isBlocked(); {
		switch isDriver := j.driver() == o; {
		case isDriver && len(j.running) > 0:
			o.pollIfDue()
		case isDriver && j.maySuspend():
			o.suspendIfDue()
		default:
			o.sleep(untilWoken)
		}
	}
	return j.interruption()
}

func (o *Operation) isBlocked() bool {
	if o.blockedOn == nil {
		return false
	} else if o.blockedOn.forAll {
		return slices.ContainsFunc(o.blockedOn.waits, func(wait wire.Wait) bool { return !o.journal.hasEnded(wait) })
	}
	return !slices.ContainsFunc(o.blockedOn.waits, o.journal.hasEnded)
}

func (j *Journal) blocked() []*Operation {
	return slices.DeleteFunc(slices.Clone(j.operations), func(o *Operation) bool { return !o.isBlocked() })
}

// driver returns the blocked operation that polls and suspends for all, or nil.
func (j *Journal) driver() *Operation {
	if at := slices.IndexFunc(j.operations, (*Operation).isBlocked); at >= 0 {
		return j.operations[at]
	}
	return nil
}

// isStalled reports whether no operation can continue without a suspension or the cancellation.
func (j *Journal) isStalled() bool {
	return len(j.running) == 0 && !slices.ContainsFunc(j.operations, func(o *Operation) bool {
		return !o.isBlocked() && !(o.wantsTurn && o.position().isHeld())
	})
}

func (j *Journal) maySuspend() bool {
	return j.isStalled() && (j.head() == nil || !j.hasCancelSpread()) && (!j.hasHandlerEnded || j.isCompensating())
}

func (o *Operation) suspendIfDue() {
	j := o.journal
	left := j.quietIn(settleFor)
	if j.hasBranches && j.expectsBefore(afterAll) {
		// The suspension would lack the waits of a goroutine that is still replaying.
		left = max(left, j.patienceLeft())
	}
	if left > 0 {
		o.linger(left)
		return
	}
	blocked := j.blocked()
	request := j.suspension(blocked)
	request.WaitForAll = o.blockedOn.forAll && len(blocked) == 1
	// A backlog of messages must not cost a reload for each one.
	steps := j.sendWaits(o.Name, request)
	j.isLoaded = len(steps) == 1 && steps[0].Source == wire.FromMessage
}

// pollIfDue lets deadlines pass while other branches run steps.
func (o *Operation) pollIfDue() {
	j, interval := o.journal, maxPollInterval
	var opening []*Operation
	for _, each := range j.blocked() {
		for _, wait := range each.blockedOn.waits {
			if wait.Timeout == 0 {
				continue
			}
			if interval = min(interval, wait.Timeout.Duration()/pollsPerTimeout); !each.blockedOn.wasPolled {
				each.blockedOn.wasPolled, opening = true, append(opening, each)
			}
		}
	}
	if left := max(interval, minPollInterval) - time.Since(j.polledAt); left > 0 && opening == nil {
		o.sleep(left)
		return
	}
	// The server must know which signals were awaited, because those that lose don't pass on to a next task.
	for _, each := range j.blocked() {
		if !each.blockedOn.wasPolled && !slices.ContainsFunc(each.blockedOn.waits, func(wait wire.Wait) bool {
			return wait.Topic != "" || wait.Child != nil || wait.CancelChild != "" || j.steps[wait.Name].IsBackingOff
		}) {
			each.blockedOn.wasPolled, opening = true, append(opening, each)
		}
	}
	j.poll(o.Name, j.suspension(opening))
}

// poll opens the request's waits, and fetches the values of other writers.
func (j *Journal) poll(name string, request wire.Suspend) {
	request.KeepsLease, request.Poll = true, &wire.StepPoll{FromNumber: j.horizon + 1}
	for _, wait := range request.Waits {
		j.openWaits[wait.Name] = true
	}
	// The response may be truncated, but not to nothing.
	if steps := j.sendWaits(name, request); len(steps) > 0 {
		j.horizon = max(j.horizon, steps[len(steps)-1].Number)
	} else {
		j.horizon = j.lastNumber
	}
	j.polledAt = time.Now()
}

// suspension builds one request for the waits of several operations, which may share names.
func (j *Journal) suspension(blocked []*Operation) (request wire.Suspend) {
	seen, unreported := map[string]bool{}, maps.Clone(j.unreported)
	slices.SortFunc(blocked, func(a, b *Operation) int { return cmp.Compare(a.Name, b.Name) })
	for _, each := range blocked {
		for _, wait := range each.blockedOn.waits {
			if !seen[wait.Name] && !j.hasEnded(wait) {
				seen[wait.Name], request.Waits = true, append(request.Waits, wait)
			}
		}
		for _, earlier := range each.blockedOn.caught {
			if caught, ok := unreported[earlier.Name]; ok {
				request.Caught = append(request.Caught, caught)
				delete(unreported, caught.Name)
			}
		}
	}
	return request
}

// sendWaits halts the journal unless the worker keeps its lease.
func (j *Journal) sendWaits(name string, request wire.Suspend) []wire.Step {
	request.Order = j.stepOrder(false)
	steps, err := j.Store.Suspend(request)
	if j.reported(request.Caught); err != nil {
		j.rejected(name, err)
	}
	for _, step := range steps {
		j.record(step)
	}
	// Empty polls must not prolong the wait for a removed name.
	if len(steps) > 0 {
		j.touch()
	}
	return steps
}
