package steps

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// condition is what one goroutine of a handler waits for.
type condition struct {
	waits []wire.Wait
	// The errors that preceded the wait. Later ones belong to other goroutines, which may not catch them.
	caught []wire.Caught
	holds  func() bool
}

// Wait returns nil once any or all of the waits have values; otherwise, it suspends the task. The name must be
// reserved. Concurrent waits share one suspension.
func (j *Journal) Wait(name string, waits []wire.Wait, forAll bool) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.wait(name, waits, forAll)
}

// Race is like Wait for any of the waits. It then receives a message that is older than their values, if there is one.
func (j *Journal) Race(name string, waits []wire.Wait) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.wait(name, waits, false); err != nil {
		return err
	}
	var names []string
	var topics []wire.Wait
	for _, wait := range waits {
		if names = append(names, wait.Name); wait.Topic != "" && !j.hasEnded(wait) {
			topics = append(topics, wait)
		}
	}
	if leader := j.earliest(names); len(topics) > 0 && leader.Source != wire.FromMessage {
		j.sendWaits(name, wire.Suspend{Waits: append([]wire.Wait{{Name: leader.Name}}, topics...), KeepsLease: true})
		j.activeAt = time.Now()
	}
	return j.Halted()
}

func (j *Journal) wait(name string, waits []wire.Wait, forAll bool) error {
	own := condition{waits: waits, holds: func() bool {
		open := len(slices.DeleteFunc(slices.Clone(waits), j.hasEnded))
		return open == 0 || open < len(waits) && !forAll
	}}
	if slices.ContainsFunc(waits, func(wait wire.Wait) bool { return !j.knows(wait.Name) }) {
		own.caught = j.caught()
	}
	j.waiting[name] = own
	defer delete(j.waiting, name)
	for j.load(name) == nil {
		if slices.ContainsFunc(slices.Collect(maps.Values(j.waiting)), func(each condition) bool { return each.holds() }) {
			j.activeAt = time.Now()
		}
		if own.holds() {
			return nil
		}
		if !j.settle() {
			continue
		}
		request := j.suspension()
		request.WaitForAll = forAll && len(j.waiting) == 1
		// A backlog of messages must not cost a reload for each one.
		steps := j.sendWaits(name, request)
		j.isLoaded = len(steps) == 1 && steps[0].Source == wire.FromMessage
	}
	return j.Halted()
}

// suspension builds one request for all concurrent waits, which may share names.
func (j *Journal) suspension() (request wire.Suspend) {
	seen, unreported := map[string]bool{}, maps.Clone(j.unreported)
	for _, name := range slices.Sorted(maps.Keys(j.waiting)) {
		for _, wait := range j.waiting[name].waits {
			if !seen[wait.Name] && !j.hasEnded(wait) {
				seen[wait.Name], request.Waits = true, append(request.Waits, wait)
			}
		}
		for _, caught := range j.waiting[name].caught {
			if _, ok := unreported[caught.Name]; ok {
				request.Caught = append(request.Caught, caught)
				delete(unreported, caught.Name)
			}
		}
	}
	return request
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

// Start submits a child without waiting for it.
func (j *Journal) Start(wait wire.Wait) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.Halted() == nil && !j.knows(wait.Name) {
		j.openWaits[wait.Name] = true
		j.sendWaits(wait.Name, wire.Suspend{Waits: []wire.Wait{wait}, KeepsLease: true, Caught: j.caught()})
		j.activeAt = time.Now()
	}
	return j.Halted()
}

// sendWaits halts the journal unless the worker keeps its lease.
func (j *Journal) sendWaits(name string, request wire.Suspend) []wire.Step {
	steps, err := j.Store.Suspend(request)
	if j.reported(request.Caught); err != nil {
		j.rejected(name, err)
	}
	for _, step := range steps {
		j.record(step)
	}
	return steps
}
