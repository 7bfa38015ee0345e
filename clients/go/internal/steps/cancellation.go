package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// Marks the point at which the cancellation had reached all concurrent operations.
	branchesMarker = "cancellation/branches"
	// Marks a handler that compensates outside Uncancelable.
	unprotectedMarker = "cancellation/unprotected"
)

// cancellation is what the branches of one run know about their task's cancellation.
type cancellation struct {
	// The goroutines that have received it in place of a value.
	told map[string]bool
	// The operations that did not begin, although they may have been compensations.
	stopped   int
	hasWarned sync.Once
	// The handler's own goroutine.
	root string
	// Whether any goroutine, and the root, has used Uncancelable since the handler was told.
	isProtected, isRootProtected bool
	// Whether a goroutine, possibly the root, was waiting inside Uncancelable when the first one was told.
	hasUnaware bool

	isReleased, hasHandlerEnded bool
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
	return j.isStalled() && !slices.ContainsFunc(j.blocked(), func(o *Operation) bool { return o.OnCancel == wire.Always })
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
	case (len(j.operations) > 1 || goroutineID() != j.root) && !j.expectsBefore(afterAll):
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
	if !j.HasRaisedCancel.Swap(true) {
		j.hasUnaware = slices.ContainsFunc(j.operations, func(o *Operation) bool { return o.OnCancel == wire.Defer })
	}
	j.told[goroutineID()] = true
	return ErrCanceled
}

// StopIfCanceled returns ErrCanceled for new work of a branch that was elsewhere when the others were told.
func (j *Journal) StopIfCanceled(o *Operation) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	hasBegun := j.steps[o.Name].Source != "" || !o.IsRace && slices.ContainsFunc(o.Events, func(name string) bool { return j.steps[name].Source != "" })
	hasBegun = hasBegun && (o.IsRace || !slices.ContainsFunc(o.Events, j.followsCancel))
	if hasBegun || o.OnCancel != wire.Raise || !j.hasToldBranches() || j.knows(unprotectedMarker) || j.hasCallerCompensated() {
		return nil
	}
	if j.isProtected {
		j.hasWarned.Do(func() {
			j.warn(fmt.Sprintf("%q did not run, because its task was canceled; if it is a compensation, use Uncancelable", o.Name))
		})
	}
	// The handler may retry its compensation in a loop.
	if j.stopped++; j.stopped > wire.MaxValues && !j.isProtected {
		j.replayUnprotected()
	}
	return cmp.Or(j.Halted(), ErrCanceled)
}

// followsCancel reports whether a wait's value arrived after the marker. If that wait was stopped, replays must agree.
func (j *Journal) followsCancel(name string) bool {
	step := j.steps[name]
	return step.Number > j.cancelNumber() && !slices.Contains([]string{wire.FromWorker, wire.FromFailure, wire.Pending}, step.Source)
}

// hasCallerCompensated applies to the root, and to a goroutine that was told alone, which may run a sequential handler.
func (j *Journal) hasCallerCompensated() bool {
	caller := goroutineID()
	return j.isRootProtected && !j.hasUnaware && caller == j.root || j.isProtected && len(j.told) == 1 && j.told[caller]
}

// CompensatesUnprotected reports whether this goroutine was told together with others, and omits Uncancelable.
func (j *Journal) CompensatesUnprotected() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.knows(unprotectedMarker) && j.told[goroutineID()]
}

// Protect records a use of Uncancelable. The errors of a branch that enters it don't defer the cancellation of the others.
func (j *Journal) Protect(enters bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.isProtected = j.HasRaisedCancel.Load()
	j.isRootProtected = j.isRootProtected || j.isProtected && goroutineID() == j.root
	for name, caught := range j.unreported {
		caught.IsProtected = caught.IsProtected || enters && j.hasOrder && len(j.operations) > 0
		j.unreported[name] = caught
	}
}

// AwaitCompensations follows the handler, which may have returned the error of its first branch.
func (j *Journal) AwaitCompensations(ctx context.Context) {
	if !j.HasRaisedCancel.Load() {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.hasHandlerEnded = true
	for own := (Operation{journal: j}); j.hasToldBranches() && j.Halted() == nil; {
		switch left := j.quietIn(j.Store.Linger()); {
		case ctx.Err() != nil:
			j.Halt(context.Cause(ctx))
		case j.isCompensating():
			own.sleep(shortPatience)
		case left > 0:
			own.linger(left)
		case j.stopped > 0 && !j.isProtected:
			j.replayUnprotected()
		default:
			return
		}
	}
}

func (j *Journal) hasToldBranches() bool {
	return j.HasRaisedCancel.Load() && j.knows(branchesMarker)
}

func (j *Journal) isCompensating() bool {
	return slices.ContainsFunc(j.operations, func(o *Operation) bool {
		return !o.isBlocked() || o.OnCancel == wire.Defer || j.steps[o.Name].IsBackingOff ||
			o.blockedOn.forAll && slices.ContainsFunc(o.blockedOn.waits, func(wait wire.Wait) bool { return wait.Child != nil })
	})
}

func (j *Journal) replayUnprotected() {
	j.setMarker(unprotectedMarker)
	j.Halt(Replay{errors.New("the handler may compensate outside Uncancelable, so it starts again and may run any step")})
}
