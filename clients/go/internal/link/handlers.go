package link

// This file tells the server when a handler starts, and when one ends that has outlived its attempt.

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// A task that waits or runs for longer is reported before its first heartbeat.
	receiptAfter    = 500 * time.Millisecond
	firstStartPause = 50 * time.Millisecond
	flushFor        = time.Second
	maxStartPause   = 2 * time.Second
	// The server holds a handler's keys for at most this long after its attempt.
	maxHold = 10 * time.Minute
	// After a shutdown, the process may exit at any time, so holds are renewed for only this long.
	exitHold = 3 * time.Second
)

// handlerRun is the part of a held task that can outlive its attempt.
type handlerRun struct {
	beganAt, endedAt atomic.Pointer[time.Time]
	ended            chan struct{}
	maxAttempts      atomic.Int64
	// One more than the last state that was reported before a heartbeat.
	receipt atomic.Int32
	// A start may be committed without a response, so the lease doesn't expire locally meanwhile.
	isConfirming atomic.Bool
	// A suspended handler only unwinds, so the next attempt doesn't wait for it.
	isSuspending atomic.Bool
	// Whether the worker has stopped waiting for the handler.
	isOverdue atomic.Bool
	// Guarded by the link's lock.
	isFollowed, isForgotten, isAbandoned, hasOutlivedHold bool
}

func (h *HeldTask) handlerState() wire.HandlerState {
	switch {
	case h.endedAt.Load() != nil:
		return wire.HandlerEnded
	case h.beganAt.Load() != nil:
		return wire.HandlerRunning
	}
	return wire.HandlerWaiting
}

// report returns nil if the server takes no reports.
func (h *HeldTask) report(state wire.HandlerState) *wire.HandlerReport {
	if !h.Task.ReportsHandler {
		return nil
	}
	report, until := &wire.HandlerReport{State: state, FallbackMaxAttempts: wire.Int(h.maxAttempts.Load())}, time.Now()
	if ended := h.endedAt.Load(); ended != nil {
		until = *ended
	}
	if began := h.beganAt.Load(); began != nil {
		report.RunTimeUs = wire.Int(max(until.Sub(*began).Microseconds(), 1))
	}
	if h.link.draining.Err() != nil {
		report.IsStopping = h.link.reportsStop()
	}
	return report
}

// reportsStop reports whether heartbeats must announce a shutdown. On a stream, the drain does.
func (l *Link) reportsStop() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hasNoStream
}

// announceStop keeps the running tasks from becoming suspects if the process is killed during its grace period.
func (l *Link) announceStop() {
	if !l.reportsStop() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.held {
		if h.handlerState() == wire.HandlerRunning {
			go func() { _, _ = h.sendReport(h.Context, retryFor, wire.Extend{Handler: h.report(wire.HandlerRunning)}) }()
		}
	}
}

// attachReport completes an operation that may end the attempt.
func (h *HeldTask) attachReport(operation wire.Operation) {
	state := wire.HandlerEnded
	if h.handlerState() == wire.HandlerRunning {
		state = wire.HandlerRunning
	}
	switch operation := operation.(type) {
	case *wire.Complete:
		operation.Handler = h.report(state)
	case *wire.Fail:
		operation.Handler = h.report(state)
	case *wire.Release:
		operation.Handler = h.report(state)
	case *wire.Suspend:
		operation.Handler = h.report(wire.HandlerEnded)
	}
}

// sendReport waits for the response for at most this long.
func (h *HeldTask) sendReport(ctx context.Context, within time.Duration, request wire.Extend) (wire.OperationResult, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	request.Target, request.Timeout = h.Task.Target(), cmp.Or(request.Timeout, h.link.Claim.OverrideTimeout)
	result, err := h.link.send(&request)(ctx)
	h.exceed(result.ExceededTimeLimit)
	return result, err
}

// ConfirmStarts returns once each task may begin, or is lost, or the worker is stopping.
func ConfirmStarts(tasks []*HeldTask, fallbackMaxAttempts wire.Int) {
	var all sync.WaitGroup
	for _, h := range tasks {
		h.maxAttempts.Store(int64(max(fallbackMaxAttempts, 0)))
		isSingle := h.Task.MaxAttemptsWith(fallbackMaxAttempts) == 1 && h.Task.MaxAttempts != 1
		if h.Task.ReportsHandler && !h.hasMissedSlot.Load() && (h.Task.IsReserved || isSingle || h.runningAttempt() > 0) {
			all.Add(1)
			go func() {
				defer all.Done()
				h.confirmStart()
			}()
		}
	}
	all.Wait()
}

func (h *HeldTask) confirmStart() {
	h.receipt.Store(int32(wire.HandlerEnded))
	h.isConfirming.Store(true)
	defer h.isConfirming.Store(false)
	ctx, cancel := context.WithCancel(h.link.draining)
	defer cancel()
	defer context.AfterFunc(h.Context, cancel)()
	length := h.link.Claim.OverrideTimeout.Duration()
	for pause := firstStartPause; ctx.Err() == nil && h.Context.Err() == nil; pause = min(2*pause, maxStartPause, length/extensions) {
		requestedAt, report := time.Now(), h.report(wire.HandlerStarting)
		report.RunningAttempt = h.runningAttempt()
		result, err := h.sendReport(ctx, length, wire.Extend{Handler: report})
		if err == nil {
			h.setExpiry(requestedAt.Add(length))
			h.isCanceling.CompareAndSwap(false, result.IsCanceling)
			if !result.IsReserved && time.Since(requestedAt) < length-length/extensions {
				return
			}
		} else if IsLeaseLost(err) || wire.CodeOf(err) == wire.PermissionDenied {
			h.lose()
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

// runningAttempt returns an earlier attempt whose handler is running, or whose outcome is not acknowledged; otherwise 0.
func (h *HeldTask) runningAttempt() (attempt wire.Int) {
	h.link.mu.Lock()
	defer h.link.mu.Unlock()
	for _, other := range h.link.attempts[h.Task.UUID] {
		// A result after the time limit is discarded, so it is not worth waiting for.
		isHung := other.isAbandoned && other.isOverdue.Load()
		if other.beganAt.Load() != nil && !other.isSuspending.Load() && !isHung && !other.hasOutlivedHold {
			attempt = other.Task.Attempt
		}
	}
	return attempt
}

// prune forgets an attempt that is over in every respect. The caller must hold the link's lock.
func (h *HeldTask) prune() {
	if all, uuid := h.link.attempts, h.Task.UUID; h.isForgotten && !h.isFollowed {
		if all[uuid] = slices.DeleteFunc(all[uuid], func(other *HeldTask) bool { return other == h }); len(all[uuid]) == 0 {
			delete(all, uuid)
		}
	}
}

// sendReceipts reports once that a task has arrived, and once that it has started. The caller must hold the lock.
func (l *Link) sendReceipts() {
	for _, h := range l.held {
		state, since := h.handlerState(), h.arrivedAt
		if began := h.beganAt.Load(); began != nil {
			since = *began
		}
		isDue := h.receipt.Load() <= int32(state) && state != wire.HandlerEnded && time.Since(since) > receiptAfter
		if isDue && h.Task.ReportsHandler && !l.hasNoStream && !h.hasMissedSlot.Load() {
			h.receipt.Store(int32(state) + 1)
			go func() {
				_, _ = h.sendReport(h.Context, retryFor, wire.Extend{Handler: h.report(state), OnlyHandler: true})
			}()
		}
	}
}

// HandlerEnded records that the handler has returned, or will never start.
func (h *HeldTask) HandlerEnded() {
	if now := time.Now(); h.endedAt.CompareAndSwap(nil, &now) {
		close(h.ended)
	}
}

// Follow keeps the lease, or the keys that the server holds instead, until the handler has ended.
func (h *HeldTask) Follow(isOverdue bool) {
	h.isOverdue.CompareAndSwap(false, isOverdue)
	h.link.mu.Lock()
	defer h.link.mu.Unlock()
	if h.Task.ReportsHandler && !h.isFollowed && !h.hasOutlivedHold {
		h.isFollowed = true
		done := make(chan struct{})
		h.link.followers.Store(done, h)
		go h.follow(sync.OnceFunc(func() {
			h.link.followers.Delete(done)
			close(done)
		}))
	}
}

// FlushReports ends a shutdown. It waits briefly until the holds of finished handlers have ended, and those of running
// ones are shortened to exitHold.
func (l *Link) FlushReports() {
	close(l.exiting)
	timeout := time.After(flushFor)
	for done := range l.followers.Range {
		select {
		case <-done.(chan struct{}):
		case <-timeout:
			return
		}
	}
}

// MayBeKept reports whether the lease has expired only in this process. The server keeps it after an outage.
func (h *HeldTask) MayBeKept() bool {
	return h.Task.ReportsHandler && h.hasExpired.Load()
}

// follow outlasts the worker, but not its client. It calls flushed once the process may exit.
func (h *HeldTask) follow(flushed func()) {
	defer flushed()
	ctx, exiting, closed := context.WithoutCancel(h.Context), h.link.exiting, h.link.nodes.Closed()
	length, heldAt := h.link.Claim.OverrideTimeout.Duration(), time.Now()
	for h.handlerState() == wire.HandlerRunning && !isClosed(closed) && time.Since(heldAt) < maxHold {
		if isClosed(exiting) {
			exiting, length = nil, exitHold
		}
		next := time.After(length / extensions)
		_, err := h.sendReport(ctx, length, wire.Extend{Handler: h.report(wire.HandlerRunning), Timeout: wire.Seconds(length)})
		if IsLeaseLost(err) {
			h.setRevoked()
		}
		if exiting == nil {
			flushed()
		}
		isHeld := !isClosed(h.revoked) && !h.isOverdue.Load()
		select {
		case <-closed:
		case <-exiting:
		case <-h.ended:
		case <-next:
		}
		if isHeld {
			heldAt = time.Now()
		}
	}
	h.link.mu.Lock()
	h.isFollowed, h.hasOutlivedHold = false, h.handlerState() == wire.HandlerRunning
	h.prune()
	h.link.mu.Unlock()
	// Without this report, the hold ends after a lease.
	_, _ = h.sendReport(ctx, retryFor, wire.Extend{Handler: h.report(wire.HandlerEnded), OnlyHandler: true})
}
