package link

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// How long a failure waits for a unary call with its last progress. It outlasts a failover.
const lastProgressFor = 10 * time.Second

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
	l.corked.RLock()
	defer l.corked.RUnlock()
	send()
}

// Send queues an operation on the task. Its Response resends it while a queue or a disk is full.
func (h *HeldTask) Send(operation wire.Operation) Response {
	l := h.link
	h.attachReport(operation)
	response := l.send(operation)
	return func(ctx context.Context) (wire.OperationResult, error) {
		result, err := response(ctx)
		for tries := 2; wire.IsFull(err); tries++ {
			if l.full.IsDue("") {
				l.nodes.Log().Warn("holding a task until the server has capacity", "task", h.Task.UUID, "error", err)
			}
			select {
			case <-time.After(nodes.Backoff(tries)):
				result, err = l.send(operation)(ctx)
			case <-h.Context.Done():
				return result, err
			case <-l.GraceOver:
				return result, err
			}
		}
		if IsLeaseLost(err) && !wire.IsPermanent(err) {
			h.lookUpOverrun(ctx)
		}
		return result, err
	}
}

// Complete is like Send. Finished work outlasts an outage of any length, unless the task has been claimed again.
func (h *HeldTask) Complete(complete wire.Complete) Response {
	operation, target, key := wire.Operation(&complete), &complete.Target, new(string)
	if move := complete.Move; move != nil {
		operation, target, key = move, &move.Target, &move.Key
		if move.Key = nodes.NewKey(); move.ClearSteps {
			// Unlike other reports, it must be the same in each resend.
			move.Handler = h.report(wire.HandlerEnded)
		}
	}
	send := func() Response {
		if h.hasExpired.Load() && target.CurrentState != "" {
			// A timeout changes the task's state, but only a claim changes its attempt. A changed request needs a new key.
			target.CurrentState, *key = "", nodes.NewKey()
		}
		return h.Send(operation)
	}
	response := send()
	return func(ctx context.Context) (wire.OperationResult, error) {
		for ; ; response = send() {
			// The expiry ends the wait, or else a reconnect would resend the stale state and claim the task again.
			waiting, cancel := context.WithCancel(ctx)
			h.onExpiry.Store(&cancel)
			result, err := response(waiting)
			cancel()
			isOutage := wire.CodeOf(err) == wire.Unavailable && !wire.IsFull(err) && wire.ReasonOf(err) != wire.Gateway
			isStale := err != nil && h.hasExpired.Load() && target.CurrentState != ""
			if !isStale && (!isOutage || h.link.draining.Err() != nil) {
				return result, err
			}
		}
	}
}

// keyOf returns the idempotency key of a move. The attempt alone keeps other operations from being applied twice.
func keyOf(operation wire.Operation) string {
	if move, ok := operation.(*wire.Move); ok {
		return move.Key
	}
	return ""
}

// End sends a failure or a release, and returns the task's new state.
func (h *HeldTask) End(ctx context.Context, operation wire.Operation) (string, error) {
	result, err := h.sendAfterProgress(ctx, operation)(ctx)
	return result.State, err
}

// lastProgress returns the extension that precedes a failure, or nil. The server keeps the periodic reports only in memory.
func (h *HeldTask) lastProgress(operation wire.Operation) *wire.Extend {
	progress := h.progress.Load()
	if _, isFailure := operation.(*wire.Fail); !isFailure || progress == nil {
		return nil
	}
	return &wire.Extend{Target: h.Task.Target(), Progress: progress}
}

// sendAfterProgress is like Send. On a stream, a failure shares its message with the last progress.
func (h *HeldTask) sendAfterProgress(ctx context.Context, operation wire.Operation) (response Response) {
	extend := h.lastProgress(operation)
	if extend == nil || !h.link.isConnected.Load() {
		h.callWithProgress(ctx, extend)
		return h.Send(operation)
	}
	h.link.Together(func() {
		h.link.send(extend)
		response = h.Send(operation)
	})
	return response
}

func (h *HeldTask) callWithProgress(ctx context.Context, extend *wire.Extend) {
	if extend != nil {
		ctx, cancel := context.WithTimeout(ctx, lastProgressFor)
		defer cancel()
		// The failure is reported with or without it.
		_, _ = h.link.call(ctx, extend)
	}
}

// send queues an operation. Without a stream, the Response makes a unary call.
func (l *Link) send(operation wire.Operation) Response {
	byCall := func(ctx context.Context) (wire.OperationResult, error) { return l.call(ctx, operation) }
	message, err := json.Marshal(operation)
	defer l.notify()
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil || l.hasNoStream || len(message) > maxOperationBytes {
		return byCall
	}
	l.lastID++
	id := l.lastID
	field, _ := operation.Names()
	act := fmt.Appendf(nil, `{"id":"%d","%s":%s`, id, field, message)
	if key := keyOf(operation); key != "" {
		act = fmt.Appendf(act, `,"key":%q`, key)
	}
	waiting := &pendingOperation{append(act, '}'), make(chan wire.OperationResult, 1)}
	l.pending[id], l.unsent = waiting, append(l.unsent, id)
	return func(ctx context.Context) (wire.OperationResult, error) {
		timer := time.NewTimer(max(retryFor, l.nodes.RetryFor))
		defer timer.Stop()
		select {
		case result, hasStream := <-waiting.answer:
			if !hasStream {
				return byCall(ctx)
			}
			l.nodes.WarnOnce(result.Warnings...)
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

func (l *Link) call(ctx context.Context, operation wire.Operation) (wire.OperationResult, error) {
	var response struct {
		wire.OperationResult
		Step *wire.Step
		Task *wire.Task
	}
	if extend, isExtend := operation.(*wire.Extend); isExtend {
		extend.OmitPayload = true
	}
	_, method := operation.Names()
	header := l.claimHeader(l.countAbandoned())
	key := cmp.Or(keyOf(operation), nodes.NewKey())
	err := l.nodes.Do(ctx, nodes.Call{Method: method, Request: operation, Answer: &response, Key: key, RetryFor: retryFor, Header: header})
	if response.Step != nil {
		response.Steps = []wire.Step{*response.Step}
	} else if response.Task != nil {
		response.State, response.IsCanceling = response.Task.CurrentState, response.Task.IsCanceling
		response.IsReserved = response.Task.IsReserved
	} else if err == nil {
		err = wire.Errorf(wire.NotFound, "the task no longer exists")
	}
	l.nodes.WarnOnce(response.Warnings...)
	return response.OperationResult, err
}
