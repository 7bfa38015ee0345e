package link

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// The number of extensions per lease duration, so that two may fail.
	extensions = 3
	tellEvery  = time.Second
)

// ErrLost is the cause with which a task's context is canceled when its lease is lost.
var ErrLost = errors.New("the task's lease was lost")

// HeldTask is a task from its arrival until the server has acknowledged its outcome.
//
// Its lease is measured on this process's clock, from before it was requested, so it expires locally before the server
// can give the task to another worker.
type HeldTask struct {
	Task *wire.Task
	// Context ends with the lease.
	Context context.Context

	cancel context.CancelCauseFunc
	link   *Link
	// Guarded by the link's lock.
	isCompleting bool
	// Starts the extensions lazily, since most tasks finish before they need one.
	keeper *time.Timer
	// Closed when the previous task, and this one, have had their turns.
	previousTurn, turn chan struct{}

	mu        sync.Mutex
	expiresAt time.Time
	untold    *wire.Progress
	isTelling bool
}

func newHeldTask(ctx context.Context, link *Link, task *wire.Task) *HeldTask {
	h := &HeldTask{Task: task, link: link}
	h.Context, h.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	return h
}

func (h *HeldTask) lease() wire.Lease {
	return wire.Lease{UUID: h.Task.UUID, Attempt: h.Task.Attempt}
}

// AwaitTurn waits until all tasks that arrived earlier have ended their turns. It must be called once for each task.
func (h *HeldTask) AwaitTurn() (endTurn func()) {
	if h.turn == nil {
		return func() {}
	}
	<-h.previousTurn
	return func() { close(h.turn) }
}

// HasLease reports whether the task may start. It reads the clock, because timers are late after the process stalls.
func (h *HeldTask) HasLease() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.Context.Err() == nil && time.Now().Before(h.expiresAt)
}

func (h *HeldTask) setExpiry(expiresAt time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expiresAt = expiresAt
}

// IsLeaseLost reports whether an operation was rejected because this worker no longer holds the task.
func IsLeaseLost(err error) bool {
	code := wire.CodeOf(err)
	return code == wire.NotFound || code == wire.FailedPrecondition
}

// heartbeat keeps extending the lease from now on. If isLate is set, the lease may have started long ago, so it is
// extended or lost before heartbeat returns.
func (h *HeldTask) heartbeat(isLate bool) {
	length := h.link.claim.OverrideTimeout.Duration()
	// Allow for the time that the task spent in transit.
	since := time.Now().Add(-min(stallCheckInterval, length/12))
	h.setExpiry(since.Add(length))
	if isLate {
		since = h.extend(since, length)
	}
	h.keeper = time.AfterFunc(time.Until(since.Add(length/extensions)), func() {
		for h.Context.Err() == nil {
			since = h.extend(since, length)
			h.sleep(time.Until(since.Add(length / extensions)))
		}
	})
}

// extend retries the extension until the lease expires, and returns the start time of the new lease.
func (h *HeldTask) extend(since time.Time, length time.Duration) time.Time {
	ctx, cancel := context.WithDeadline(h.Context, since.Add(length))
	defer cancel()
	for ctx.Err() == nil {
		requestedAt := time.Now()
		err := h.Apply(ctx, &wire.Extend{Target: h.Task.Target(), Timeout: h.link.claim.OverrideTimeout})
		if err == nil {
			h.setExpiry(requestedAt.Add(length))
			return requestedAt
		}
		if IsLeaseLost(err) {
			break
		}
		select {
		case <-ctx.Done():
		case <-time.After(length / 10):
		}
	}
	h.cancel(ErrLost)
	return since
}

// Report sends the latest progress to the server, at most once per second.
func (h *HeldTask) Report(progress wire.Progress) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.untold = &progress
	if !h.isTelling && h.Context.Err() == nil {
		h.isTelling = true
		go h.reportProgress()
	}
}

func (h *HeldTask) reportProgress() {
	for failed := (*wire.Progress)(nil); h.Context.Err() == nil; h.sleep(tellEvery) {
		h.mu.Lock()
		progress := h.untold
		if progress == nil {
			progress = failed
		}
		h.untold, h.isTelling = nil, progress != nil
		h.mu.Unlock()
		if progress == nil {
			return
		}
		err := h.Apply(h.Context, &wire.Extend{Target: h.Task.Target(), Progress: progress, OnlyProgress: true})
		if failed = nil; IsLeaseLost(err) {
			h.cancel(ErrLost)
		} else if wire.CodeOf(err).IsRetryable() {
			failed = progress
		}
	}
}

func (h *HeldTask) sleep(span time.Duration) {
	select {
	case <-h.Context.Done():
	case <-time.After(span):
	}
}

func (h *HeldTask) end() {
	h.keeper.Stop()
	h.cancel(nil)
}
