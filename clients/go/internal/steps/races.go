package steps

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Race is like Wait for any of the waits. It returns the index of the winner, which is saved under the operation's name.
func (o *Operation) Race(waits []wire.Wait) (at int, err error) {
	j := o.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	winner, err := o.winner(waits)
	if err != nil {
		return 0, err
	}
	if at = slices.Index(o.Events, winner); at < 0 {
		return 0, j.Halt(Declined{fmt.Errorf("step %q: the winner %q is no longer an alternative; restore that name", o.Name, winner)})
	}
	// A requeue may have dropped the winner's value.
	o.Events = []string{winner}
	if err := o.wait(waits[at:at+1], true); err != nil {
		return 0, err
	}
	return at, o.takeTurn()
}

func (o *Operation) winner(waits []wire.Wait) (name string, err error) {
	j := o.journal
	if !j.steps[o.Name].IsFinal() {
		if err := o.wait(waits, false); err != nil {
			return "", err
		}
		o.decide(waits)
	}
	step := j.steps[o.Name]
	if !step.IsFinal() {
		return "", j.Fail(o.Name, "an alternative has the name of an unfinished step; rename it")
	}
	if j.CheckSource(step, wire.FromWorker) == nil {
		if err := json.Unmarshal(step.Value, &name); err != nil {
			return "", j.Unusable(o.Name, err)
		}
	}
	return name, j.Halted()
}

func (o *Operation) decide(waits []wire.Wait) {
	request := wire.Suspend{KeepsLease: true, Race: o.Name}
	for at, wait := range waits {
		if slices.Contains(o.Events[:at], wait.Name) {
			continue
		}
		if wait.Child != nil {
			// The server needs no child here, and doesn't open a wait with this timeout.
			wait = wire.Wait{Name: wait.Name, Timeout: -1, OnCancel: wait.OnCancel}
		}
		request.Waits = append(request.Waits, wait)
	}
	o.journal.sendWaits(o.Name, request)
}

// CheckWinner detects a value that would win every later race of a loop immediately.
func (j *Journal) CheckWinner(name string) error {
	j.mu.Lock()
	source, isRead := j.steps[name].Source, j.readSignals[name]
	j.mu.Unlock()
	if isRead {
		j.Store.WarnOnce(fmt.Sprintf("the signal %q wins again with its only value; for repeated values, use OnMessage", name))
	}
	return j.Ask(name, source != wire.FromSignal && source != wire.FromCanceled)
}
