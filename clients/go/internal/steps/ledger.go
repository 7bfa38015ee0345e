package steps

import (
	"cmp"
	"maps"
	"slices"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// ledger holds what the server has stored for a task, and which of it the handler has seen in this run.
type ledger struct {
	steps                         map[string]wire.Step
	openWaits, asked, readSignals map[string]bool
	// The errors that the handler has received.
	raised []raisedError
	// Those of them that the server must learn of before the handler begins new work.
	unreported map[string]wire.Caught
	// The steps whose copied error the handler has caught in an earlier run, but not yet in this one.
	unrecognized map[string]bool
	// Whether the handler has continued after the failure of a step without a policy.
	hasCaught bool

	hasBranches bool
	// All values up to the horizon are known.
	horizon, lastNumber wire.Int
	numbers             map[wire.Int]bool
	// The values that an earlier run has reached, in their order, and those that this run no longer waits for.
	expected []wire.Step
	skipped  map[string]bool
}

type raisedError struct{ name, text string }

func newLedger() ledger {
	return ledger{
		steps: map[string]wire.Step{}, unreported: map[string]wire.Caught{}, unrecognized: map[string]bool{},
		openWaits: map[string]bool{}, asked: map[string]bool{branchesMarker: true, unprotectedMarker: true}, readSignals: map[string]bool{},
		horizon: -1, lastNumber: -1, numbers: map[wire.Int]bool{}, skipped: map[string]bool{},
	}
}

func (l *ledger) recordAll(all wire.Steps) {
	for _, wait := range all.Waits {
		l.openWaits[wait.Name] = true
	}
	for _, step := range all.Steps {
		l.record(step)
	}
	l.horizon = l.lastNumber
}

func (l *ledger) record(step wire.Step) {
	if isOrdered(step) && step.Order != wire.Optional && !l.asked[step.Name] && !l.steps[step.Name].IsFinal() {
		at, _ := slices.BinarySearchFunc(l.expected, step, func(a, b wire.Step) int { return cmp.Compare(a.Number, b.Number) })
		l.expected, l.hasBranches = slices.Insert(l.expected, at, step), l.hasBranches || step.Order == wire.Concurrent
	}
	l.steps[step.Name], l.numbers[step.Number], l.lastNumber = step, true, max(l.lastNumber, step.Number)
	delete(l.openWaits, step.Name)
	for l.numbers[l.horizon+1] {
		l.horizon++
	}
}

// expectsBefore reports whether this run has yet to reach a name with an earlier value.
func (l *ledger) expectsBefore(number wire.Int) bool {
	for len(l.expected) > 0 && l.asked[l.expected[0].Name] {
		l.expected = l.expected[1:]
	}
	return len(l.expected) > 0 && l.expected[0].Number < number
}

func (l *ledger) skipBefore(number wire.Int) {
	for ; l.expectsBefore(number); l.expected = l.expected[1:] {
		l.skipped[l.expected[0].Name] = true
	}
}

func (l *ledger) knows(name string) bool {
	return l.steps[name].Source != "" || l.openWaits[name]
}

func (l *ledger) hasEnded(wait wire.Wait) bool {
	step, ok := l.steps[wait.Name]
	return ok && !step.IsBackingOff
}

func (l *ledger) mayRun(name string) bool {
	step := l.steps[name]
	if isPlainFailure(step) {
		// The handler may try a step again after it has received the failure.
		return slices.ContainsFunc(l.raised, func(each raisedError) bool { return each.name == name }) ||
			l.steps[unrecognizedMarker(name)].Source == wire.FromWorker
	}
	return step.Source == "" || step.Source == wire.Pending && !step.IsBackingOff
}

func (l *ledger) hasUnasked(matches func(wire.Step) bool) bool {
	for name, step := range l.steps {
		if !l.asked[name] && matches(step) {
			return true
		}
	}
	return false
}

func (l *ledger) caught() []wire.Caught {
	return slices.Collect(maps.Values(l.unreported))
}

func hasUnsaved(caught []wire.Caught) bool {
	return slices.ContainsFunc(caught, func(each wire.Caught) bool { return each.Failure != nil })
}
