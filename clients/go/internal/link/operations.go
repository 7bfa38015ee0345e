package link

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// How many distinct warnings a worker logs.
const maxWarnings = 1000

// pendingOperation is an operation that is waiting for its response.
type pendingOperation struct {
	message json.RawMessage
	// Closed if no stream is available for the operation.
	answer chan wire.OperationResult
}

// Response waits for the response to an operation. If no task matched, the error has the code NotFound.
type Response func(context.Context) (wire.OperationResult, error)

// Together puts all operations that send passes to [HeldTask.Send] in one message, as far as they fit.
func (l *Link) Together(send func()) {
	l.corked.Lock()
	defer l.corked.Unlock()
	send()
}

// Apply sends an operation on the task, and waits for its response.
func (h *HeldTask) Apply(ctx context.Context, operation wire.Operation) error {
	_, err := h.Send(operation)(ctx)
	return err
}

// Send queues an operation on the task. Without a stream, the Response makes a unary call.
func (h *HeldTask) Send(operation wire.Operation) Response {
	byCall := func(ctx context.Context) (wire.OperationResult, error) { return h.Call(ctx, operation) }
	message, err := json.Marshal(operation)
	l := h.link
	defer l.notify()
	l.mu.Lock()
	defer l.mu.Unlock()
	// A completion with a next task may have to wait for queue capacity.
	if complete, ok := operation.(*wire.Complete); ok && complete.NextTask == nil && !h.isCompleting {
		h.isCompleting = true
		l.completing++
	}
	if err != nil || l.hasNoStream || len(message) > maxOperationBytes {
		return byCall
	}
	l.lastID++
	id := l.lastID
	field, _ := operation.Names()
	waiting := &pendingOperation{fmt.Appendf(nil, `{"id":"%d","%s":%s}`, id, field, message), make(chan wire.OperationResult, 1)}
	l.pending[id], l.unsent = waiting, append(l.unsent, id)
	return func(ctx context.Context) (wire.OperationResult, error) {
		timer := time.NewTimer(max(retryFor, l.nodes.RetryFor))
		defer timer.Stop()
		select {
		case result, hasStream := <-waiting.answer:
			if !hasStream {
				return byCall(ctx)
			}
			l.warnOnce(result.Warnings...)
			return result, result.Err()
		case <-ctx.Done():
		case <-timer.C:
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.pending, id)
		return wire.OperationResult{}, wire.Errorf(wire.Unavailable, "timed out waiting for a response on the worker stream")
	}
}

// Call sends an operation as a unary call, whose response includes the task.
func (h *HeldTask) Call(ctx context.Context, operation wire.Operation) (wire.OperationResult, error) {
	var response struct {
		wire.OperationResult
		Step *wire.Step
	}
	_, method := operation.Names()
	err := h.link.nodes.Do(ctx, nodes.Call{Method: method, Request: operation, Answer: &response, Key: nodes.NewKey(), RetryFor: retryFor})
	if response.Step != nil {
		response.Steps = []wire.Step{*response.Step}
	} else if err == nil && response.Task == nil {
		err = wire.Errorf(wire.NotFound, "the task no longer exists")
	}
	h.link.warnOnce(response.Warnings...)
	return response.OperationResult, err
}

func (l *Link) warnOnce(warnings ...string) {
	for _, warning := range warnings {
		l.mu.Lock()
		isNew := !l.warned[warning] && len(l.warned) < maxWarnings
		if isNew {
			l.warned[warning] = true
		}
		l.mu.Unlock()
		if isNew {
			l.nodes.Log().Warn(warning)
		}
	}
}
