package steps

import (
	"context"
	"slices"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Marks the point at which the cancellation had reached all concurrent operations.
const branchesMarker = "cancellation/branches"

// CancelRule specifies how a handler learns of its task's cancellation.
type CancelRule int

const (
	// Unhandled ends the task without its handler.
	Unhandled CancelRule = iota
	// Lenient guesses which operations are compensations; see lenient.go.
	Lenient
	// Strict lets only the operations inside Uncancelable begin.
	Strict
)

// cancellation is what the branches of one run know about their task's cancellation.
type cancellation struct {
	rule CancelRule
	// The handler's own goroutine.
	root string
	// Whether another goroutine has received the cancellation, or was in an operation when the handler ended.
	hasOthers bool

	isReleased, hasHandlerEnded bool
}

// SetCancelRule must precede the handler.
func (j *Journal) SetCancelRule(rule CancelRule) {
	j.rule = rule
}

// IsStrict reports whether the strict rule applies.
func (j *Journal) IsStrict() bool {
	return j.rule == Strict
}

// OnCancel returns how the server treats an operation if the task is canceled.
func (j *Journal) OnCancel(isUncancelable bool) string {
	switch {
	case j.rule == Unhandled:
		return ""
	case isUncancelable:
		return wire.Defer
	case j.rule == Lenient:
		return j.lenientOnCancel()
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
	return o.OnCancel == wire.Always || o.OnCancel == wire.Strict
}

// PassesCancel reports whether a child's outcome stands for the task's cancellation. The server saves a canceled child's
// own outcome if that child began after it.
func (o *Operation) PassesCancel(step wire.Step) bool {
	if step.ChildOutcome != "canceled" || !o.journal.IsStrict() || !o.awaitsCancel() {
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
	case (j.IsStrict() || len(j.operations) > 1 || goroutineID() != j.root) && !j.expectsBefore(afterAll):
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
	if !j.IsStrict() {
		j.recordTold()
	}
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
		case j.IsStrict():
			return
		default:
			j.replayIfUnprotected()
			return
		}
	}
}

func (j *Journal) mayHaveOtherBranches() bool {
	if !j.IsStrict() {
		return j.hasToldBranches()
	}
	// The marker is no evidence, because the strict rule always saves it.
	j.hasOthers = j.hasOthers || len(j.operations) > 0
	return j.hasBranches || j.hasOthers
}

// isCompensating includes all waits under the strict rule: they soon end, and their branches may then compensate.
func (j *Journal) isCompensating() bool {
	return slices.ContainsFunc(j.operations, func(o *Operation) bool {
		return j.IsStrict() || !o.isBlocked() || o.OnCancel == wire.Defer || j.steps[o.Name].IsBackingOff ||
			o.blockedOn.forAll && slices.ContainsFunc(o.blockedOn.waits, func(wait wire.Wait) bool { return wait.Child != nil })
	})
}
