package link

import (
	"context"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/steps"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// StepStore stores a held task's values on the server.
type StepStore struct {
	Held *HeldTask
	// Context outlasts the lease, because the server accepts a step until another attempt has begun.
	Context context.Context
	// Used returns the attempt's usage so far.
	Used func() map[string]wire.Int
}

// Linger implements steps.Store.
func (StepStore) Linger() time.Duration { return time.Second }

// IsCanceling implements steps.Store.
func (s StepStore) IsCanceling() bool {
	return s.Held.Task.IsCanceling || s.Held.isCanceling.Load()
}

// IsStopping implements steps.Store.
func (s StepStore) IsStopping() bool {
	return s.Held.link.draining.Err() != nil
}

// WarnOnce implements steps.Store.
func (s StepStore) WarnOnce(warning string) {
	s.Held.link.nodes.WarnOnce(warning)
}

// Load implements steps.Store.
func (s StepStore) Load() (all wire.Steps, err error) {
	for request := (wire.GetSteps{UUID: s.Held.Task.UUID}); ; {
		var page wire.Steps
		if err := s.query("GetSteps", request, &page); err != nil {
			return all, err
		}
		// An archived task has lost its values, which must not be mistaken for nulls.
		if !slices.ContainsFunc(page.Steps, func(step wire.Step) bool { return len(step.Value) > 0 }) {
			var found wire.TaskDetails
			if err := s.query("GetTask", wire.Get{UUID: request.UUID}, &found); err != nil {
				return all, err
			}
			if !found.IsInFlight {
				return all, s.lost()
			}
		}
		all.Steps, all.Waits = append(all.Steps, page.Steps...), append(all.Waits, page.Waits...)
		if request.PageToken = page.NextPageToken; request.PageToken == "" {
			return all, nil
		}
	}
}

func (s StepStore) query(method string, request, response any) error {
	return s.Held.link.nodes.Do(s.Context, nodes.Call{Method: method, Request: request, Answer: response, RetryFor: retryFor})
}

// Begin implements steps.Store.
func (s StepStore) Begin(request wire.BeginStep) (wire.Step, error) {
	request.Lease = s.Held.Task.Lease()
	return s.storedStep(s.apply(&request))
}

// Save implements steps.Store.
func (s StepStore) Save(request wire.SaveStep) (wire.Step, error) {
	request.Lease = s.Held.Task.Lease()
	return s.storedStep(s.apply(&request))
}

// lost cancels the handler, because the server has rejected its attempt.
func (s StepStore) lost() error {
	s.Held.revoke()
	return s.Held.lossCause()
}

func (s StepStore) storedStep(result wire.OperationResult, err error) (wire.Step, error) {
	if err != nil {
		return wire.Step{}, err
	}
	if len(result.Steps) == 0 {
		return wire.Step{}, s.lost()
	}
	return result.Steps[0], nil
}

// Suspend implements steps.Store. It waits while the queue of a child is full.
func (s StepStore) Suspend(request wire.Suspend) ([]wire.Step, error) {
	request.Lease, request.Used, request.Progress = s.Held.Task.Lease(), s.Used(), s.Held.progress.Load()
	s.Held.isSuspending.Store(!request.KeepsLease)
	result, err := s.apply(&request)
	s.Held.isSuspending.Store(result.Suspended)
	if result.Suspended {
		s.Held.setRevoked()
		return nil, steps.ErrSuspended
	}
	return result.Steps, err
}

func (s StepStore) apply(operation wire.Operation) (wire.OperationResult, error) {
	result, err := s.Held.Send(operation)(s.Context)
	switch {
	case wire.IsFull(err):
		// The lease is lost, or the stopping worker is about to release the task. An earlier error would fail it.
		<-s.Held.Context.Done()
		err = ErrLost
	case IsLeaseLost(err) && !wire.IsPermanent(err):
		err = s.lost()
	}
	return result, err
}
