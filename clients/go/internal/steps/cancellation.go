package steps

import (
	"context"
	"slices"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Marks the point at which the cancellation had reached all concurrent operations.
const branchesMarker = "cancellation/branches"

// Workers up to 0.7.0 saved this marker. It must not count as a value that a replay has yet to reach.
const unprotectedMarker = "cancellation/unprotected"

// cancellation is what the branches of one run know about their task's cancellation.
type cancellation struct {
	handlesCancel bool
	// The handler's own goroutine.
	root string
	// Whether another goroutine has received the cancellation, or was in an operation when the handler ended.
	hasOthers bool

	isReleased, hasHandlerEnded bool
}

// SetHandlesCancel must precede the handler.
func (j *Journal) SetHandlesCancel(handlesCancel bool) {
	j.handlesCancel = handlesCancel
}

// OnCancel returns how the server treats an operation if the task is canceled.
func (j *Journal) OnCancel(isUncancelable bool) string {
	switch {
	case !j.handlesCancel:
		return ""
	case isUncancelable:
		return wire.Defer
	}
	return wire.Strict
}

// SetRoot records that this goroutine calls the handler.
func (j *Journal) SetRoot() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.root = goroutineID()
}

// cancelNumber returns the number after which canceled operations return.
func (j *Journal) cancelNumber() wire.Int {
	if j.isReleased || j.knows(branchesMarker) {
		return j.steps[branchesMarker].Number
	}
	return afterAll
}

// hasCancelSpread reports whether each operation has received the cancellation, or waits inside Uncancelable.
func (j *Journal) hasCancelSpread() bool {
	return j.isStalled() && !slices.ContainsFunc(j.blocked(), (*Operation).awaitsCancel)
}

// awaitsCancel reports whether the server ends the operation's waits once the task is canceled.
func (o *Operation) awaitsCancel() bool {
	return o.OnCancel == wire.Strict
}

// PassesCancel reports whether a child's outcome stands for the task's cancellation. The server saves a canceled child's
// own outcome if that child began after it.
func (o *Operation) PassesCancel(step wire.Step) bool {
	if step.ChildOutcome != "canceled" || !o.awaitsCancel() {
		return false
	}
	marker := o.journal.Find(branchesMarker)
	return marker.Source != "" && step.Number > marker.Number
}

// releaseCancelIfDue lets the held operations return, or else waits for a change.
func (o *Operation) releaseCancelIfDue() {
	j, quiet := o.journal, settleFor
	if j.hasBranches {
		quiet = j.Store.Linger()
	}
	switch left := j.quietIn(quiet); {
	case !j.hasCancelSpread():
		o.sleep(untilWoken)
	case left > 0:
		o.linger(left)
	// With a later value, an earlier run has continued from here without the marker.
	case !j.expectsBefore(afterAll):
		j.setMarker(branchesMarker)
	default:
		j.isReleased = true
		j.touch()
	}
}

// RaiseCancel returns ErrCanceled, in the turn of an operation that has received the cancellation.
func (j *Journal) RaiseCancel() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.hasOthers = j.hasOthers || goroutineID() != j.root
	j.HasRaisedCancel.Store(true)
	return ErrCanceled
}

// AwaitCompensations follows the handler, which may have returned the error of its first branch.
func (j *Journal) AwaitCompensations(ctx context.Context) {
	if !j.HasRaisedCancel.Load() {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.hasHandlerEnded = true
	for own := (Operation{journal: j}); j.mayHaveOtherBranches() && j.Halted() == nil; {
		switch left := j.quietIn(j.Store.Linger()); {
		case ctx.Err() != nil:
			j.Halt(context.Cause(ctx))
		case j.isCompensating():
			own.sleep(shortPatience)
		case left > 0:
			own.linger(left)
		default:
			return
		}
	}
}

func (j *Journal) mayHaveOtherBranches() bool {
	// The marker is no evidence, because a sequential handler saves it too.
	j.hasOthers = j.hasOthers || len(j.operations) > 0
	return j.hasBranches || j.hasOthers
}

// isCompensating includes all waits: they soon end, and their branches may then compensate.
func (j *Journal) isCompensating() bool {
	return len(j.operations) > 0
}
