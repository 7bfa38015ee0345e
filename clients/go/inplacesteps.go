package corndogs

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// The server's limit, which also ends the replays of a handler whose step names keep changing.
const maxSteps = 1000

// InPlaceSignal supplies a signal to every task of an [OpenInPlace] client. It panics if the value can't be encoded.
func InPlaceSignal[T any](name string, value T) WorkerOption {
	encoded, err := encode(&value)
	if err != nil {
		panic(errorf(ErrArguments, "signal %q: %w", name, err))
	}
	return func(w *Worker) {
		w.signals = append(w.signals, wire.Step{Name: name, Value: encoded, Source: wire.FromSignal})
	}
}

// InPlaceReplay makes an [OpenInPlace] client restart a handler after each step, which exposes side effects outside of
// steps.
func InPlaceReplay() WorkerOption {
	return func(w *Worker) { w.replays = true }
}

// memoryStore holds the values of a task that runs in place.
type memoryStore struct {
	client *inPlace
	ctx    context.Context
	parent *wire.Task

	mu    sync.Mutex
	steps []wire.Step
}

func (s *memoryStore) Load() ([]wire.Step, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Concat(s.client.worker.signals, s.steps), nil
}

func (s *memoryStore) Save(name string, value []byte) (wire.Step, error) {
	step := wire.Step{Name: name, Value: value, Source: wire.FromWorker}
	return step, s.write(step)
}

// Suspend runs the children. If there are none, the shortest timeout expires.
func (s *memoryStore) Suspend(waits []wire.Wait, _ bool) error {
	var children []wire.Step
	var soonest wire.Wait
	for _, wait := range waits {
		if wait.Child != nil {
			children = append(children, s.runChild(wait))
		} else if wait.Timeout > 0 && (soonest.Timeout == 0 || wait.Timeout < soonest.Timeout) {
			soonest = wait
		}
	}
	switch {
	case len(children) > 0:
		return s.write(children...)
	case soonest.Timeout > 0:
		return s.write(wire.Step{Name: soonest.Name, Source: wire.FromTimeout})
	}
	return wire.Errorf(wire.InvalidArgument, "the task would wait indefinitely; supply the signal with InPlaceSignal")
}

func (s *memoryStore) runChild(wait wire.Wait) wire.Step {
	wait.Child.UUID = cmp.Or(wait.Child.UUID, wire.NewUUID())
	inherit(wait.Child.Metadata, s.parent.Metadata)
	_, err := s.client.submit(s.ctx, wait.Child)
	last := s.client.find(wait.Child.UUID)
	for last.NextUUID != "" {
		last = s.client.find(last.NextUUID)
	}
	step := wire.Step{
		Name: wait.Name, Source: wire.FromChild, Value: last.Result,
		ChildUUID: wait.Child.UUID, ChildOutcome: StateCompleted, ChildError: last.ResultMissing,
	}
	if err != nil {
		step.ChildOutcome, step.ChildError = StateDead, err.Error()
	}
	return step
}

func (s *memoryStore) write(steps ...wire.Step) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch s.steps = append(s.steps, steps...); {
	case len(s.steps) > maxSteps:
		return wire.Errorf(wire.InvalidArgument, "a task has at most %d values", maxSteps)
	case s.client.worker.replays:
		return ErrSuspended
	}
	return nil
}
