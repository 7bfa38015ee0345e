package steps

import (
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
}

type raisedError struct{ name, text string }

func newLedger() ledger {
	return ledger{
		steps: map[string]wire.Step{}, unreported: map[string]wire.Caught{}, unrecognized: map[string]bool{},
		openWaits: map[string]bool{}, asked: map[string]bool{}, readSignals: map[string]bool{},
	}
}

func (l *ledger) recordAll(all wire.Steps) {
	for _, wait := range all.Waits {
		l.openWaits[wait.Name] = true
	}
	for at, step := range all.Steps {
		// Released servers don't number the values.
		step.Number = max(step.Number, wire.Int(at))
		l.record(step)
	}
}

func (l *ledger) record(step wire.Step) {
	l.steps[step.Name] = step
	delete(l.openWaits, step.Name)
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
