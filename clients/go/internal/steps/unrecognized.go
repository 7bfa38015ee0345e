package steps

import (
	"errors"
	"maps"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// unrecognizedMarker names the value whose presence makes replays run a step despite its final failure.
func unrecognizedMarker(name string) string {
	return name + "/unrecognized"
}

func isPlainFailure(step wire.Step) bool {
	return step.Source == wire.FromFailure && !step.Failure.HasPolicy
}

// reach records a name. A handler that gets to the work that followed a final failure has recognized its copy.
func (l *ledger) reach(name string) {
	l.asked[name] = true
	if marker := unrecognizedMarker(name); l.knows(marker) {
		l.asked[marker] = true
	}
	step, isStored := l.steps[name]
	maps.DeleteFunc(l.unrecognized, func(failed string, _ bool) bool {
		isEarlier := isStored && step.Source != wire.Pending && step.Number < l.steps[failed].Number
		return name == failed || !isEarlier && !isPlainFailure(step)
	})
}

// MarkRecognized records that the handler expects a copy of this step's error.
func (j *Journal) MarkRecognized(name string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.unrecognized, name)
}

// ReplayIfUnrecognized halts with a Replay if the handler has failed with the copy of an error that it caught before.
func (j *Journal) ReplayIfUnrecognized(message string) {
	name := j.FailedStep(message)
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.unrecognized[name] {
		j.setMarker(unrecognizedMarker(name))
		j.Halt(Replay{errors.New("the handler did not recognize the saved copy of a step's error, so replays run that step again")})
	}
}
