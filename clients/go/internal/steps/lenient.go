package steps

// This file holds the rules of HandlesCancel, under which a handler may compensate outside Uncancelable. The worker must
// then guess which steps are compensations. The strict rule needs none of this.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Marks a handler that compensates outside Uncancelable.
const unprotectedMarker = "cancellation/unprotected"

// guesses is the evidence of which goroutines know of the cancellation.
type guesses struct {
	// The goroutines that have received it in place of a value.
	told map[string]bool
	// The operations that did not begin, although they may have been compensations.
	stopped   int
	hasWarned sync.Once
	// Whether any goroutine, and the root, has used Uncancelable since the handler was told.
	isProtected, isRootProtected bool
	// Whether a goroutine, possibly the root, was waiting inside Uncancelable when the first one was told.
	hasUnaware bool
}

func (j *Journal) lenientOnCancel() string {
	if !j.HasRaisedCancel.Load() {
		return wire.Always
	}
	return wire.Raise
}

// recordTold precedes each ErrCanceled that replaces a value. The caller must hold the lock.
func (j *Journal) recordTold() {
	if !j.HasRaisedCancel.Load() {
		j.hasUnaware = slices.ContainsFunc(j.operations, func(o *Operation) bool { return o.OnCancel == wire.Defer })
	}
	j.told[goroutineID()] = true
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

// EnterUncancelable returns a function to call at each use of the context, which may be created long before that.
func (j *Journal) EnterUncancelable() (use func()) {
	j.protect(true)
	var wasUsed atomic.Bool
	return func() { j.protect(!wasUsed.Swap(true)) }
}

// protect records a use of Uncancelable. The errors of a branch that enters it don't defer the cancellation of the others.
func (j *Journal) protect(enters bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.isProtected = j.HasRaisedCancel.Load()
	j.isRootProtected = j.isRootProtected || j.isProtected && goroutineID() == j.root
	for name, caught := range j.unreported {
		caught.IsProtected = caught.IsProtected || enters && len(j.operations) > 0
		j.unreported[name] = caught
	}
}

func (j *Journal) hasToldBranches() bool {
	return j.HasRaisedCancel.Load() && j.knows(branchesMarker)
}

// replayIfUnprotected follows the handler's end. The operations that were stopped may have been its compensation.
func (j *Journal) replayIfUnprotected() {
	if j.stopped > 0 && !j.isProtected {
		j.replayUnprotected()
	}
}

func (j *Journal) replayUnprotected() {
	j.setMarker(unprotectedMarker)
	j.Halt(Replay{errors.New("the handler may compensate outside Uncancelable, so it starts again and may run any step")})
}
