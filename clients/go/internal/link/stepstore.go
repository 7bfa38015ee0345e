package link

import (
	"context"
	"slices"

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

// Load implements steps.Store.
func (s StepStore) Load() (all []wire.Step, err error) {
	for request := (wire.GetSteps{UUID: s.Held.Task.UUID}); ; {
		var page wire.Steps
		if err := s.query("GetSteps", request, &page); err != nil {
			return nil, err
		}
		// An archived task has lost its values, which must not be mistaken for nulls.
		if !slices.ContainsFunc(page.Steps, func(step wire.Step) bool { return len(step.Value) > 0 }) {
			var found wire.TaskDetails
			if err := s.query("GetTask", wire.Get{UUID: request.UUID}, &found); err != nil {
				return nil, err
			}
			if !found.IsInFlight {
				return nil, ErrLost
			}
		}
		all = append(all, page.Steps...)
		if request.PageToken = page.NextPageToken; request.PageToken == "" {
			return all, nil
		}
	}
}

func (s StepStore) query(method string, request, response any) error {
	return s.Held.link.nodes.Do(s.Context, nodes.Call{Method: method, Request: request, Answer: response, RetryFor: retryFor})
}

// Save implements steps.Store.
func (s StepStore) Save(name string, value []byte) (wire.Step, error) {
	result, err := s.apply(&wire.SaveStep{Lease: s.Held.Task.Lease(), Name: name, Value: value})
	if err != nil {
		return wire.Step{}, err
	}
	if len(result.Steps) == 0 {
		return wire.Step{}, ErrLost
	}
	return result.Steps[0], nil
}

// Suspend implements steps.Store. It waits while the queue of a child is full.
func (s StepStore) Suspend(waits []wire.Wait, forAll bool) error {
	result, err := s.apply(&wire.Suspend{Lease: s.Held.Task.Lease(), Waits: waits, WaitForAll: forAll, Used: s.Used()})
	if result.Suspended {
		return steps.ErrSuspended
	}
	return err
}

func (s StepStore) apply(operation wire.Operation) (wire.OperationResult, error) {
	result, err := s.Held.Send(operation)(s.Context)
	switch {
	case wire.IsFull(err):
		// The lease is lost, or the stopping worker is about to release the task. An earlier error would fail it.
		<-s.Held.Context.Done()
		err = ErrLost
	case wire.CodeOf(err) == wire.Unimplemented && wire.IsPermanent(err):
		err = wire.Errorf(wire.Unimplemented, "the server is too old to support durable steps")
	case IsLeaseLost(err) && !wire.IsPermanent(err):
		err = ErrLost
	}
	return result, err
}
