package link

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/slots"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// The number of extensions per lease duration, so that two may fail.
	extensions = 3
	tellEvery  = time.Second
	// On an ordered queue, a lingering batch blocks the next tasks of its keys.
	maxOrderedLinger = 50 * time.Millisecond
	// How long an automatically prefetched task may wait for a slot.
	maxPrefetchWait = 500 * time.Millisecond
	// The maximum number of tasks that the server delivers beyond the credit.
	maxAutoPrefetch = 1000
)

// State is what becomes of a task when it gets a slot.
type State int

// A task is Unstarted, and must be released, if it has expired, it got no slot in time, or the worker is stopping.
const (
	Running State = iota
	Unstarted
	Lost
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

	handlerRun
	cancel    context.CancelCauseFunc
	link      *Link
	arrivedAt time.Time
	revoked   chan struct{}
	revoking  sync.Once
	// Starts the extensions lazily, since most tasks finish before they need one.
	keeper *time.Timer
	// Done once a lease that may have started long ago has been extended or lost.
	confirmed sync.WaitGroup
	// Whether the lease ran out on this process's clock before the server reported it as lost.
	hasExpired  atomic.Bool
	onExpiry    atomic.Pointer[context.CancelFunc]
	isCanceling atomic.Bool
	progress    atomic.Pointer[wire.Progress]
	overrun     atomic.Pointer[Overrun]

	// Only for automatic prefetch. The timer is guarded by the link's lock.
	isPrefetched  bool
	slotTimer     *time.Timer
	hasMissedSlot atomic.Bool

	mu        sync.Mutex
	expiresAt time.Time
	untold    *wire.Progress
	isTelling bool
}

// take holds and schedules the tasks. Those beyond the unused credit are prefetched. The caller must hold the lock.
func (l *Link) take(ctx context.Context, tasks []*wire.Task, unusedCredit int, arrivedAt time.Time, isLate bool) {
	isLate = l.hasStalled() || isLate
	for at, task := range tasks {
		if task == nil || l.held[task.Lease()] != nil {
			continue
		}
		// A polling worker can receive the next attempt before it learns that it has lost a lease.
		for _, earlier := range l.attempts[task.UUID] {
			if earlier.handlerState() == wire.HandlerWaiting && earlier.Task.Attempt < task.Attempt && task.ReportsHandler {
				earlier.lose()
			}
		}
		h := &HeldTask{Task: task, link: l, arrivedAt: arrivedAt, isPrefetched: l.AutoPrefetch && at >= unusedCredit}
		h.Context, h.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
		h.ended, h.revoked = make(chan struct{}), make(chan struct{})
		l.held[task.Lease()], l.attempts[task.UUID] = h, append(l.attempts[task.UUID], h)
		h.heartbeat(isLate)

		batching := l.Batching(task)
		if task.FailedAttempts > 0 {
			batching = slots.Batching{}
		} else if l.hasOrderedQueue {
			batching.Linger = min(batching.Linger, maxOrderedLinger)
		}
		l.slots.Add(h, batching)
		if h.isPrefetched {
			l.slots.AllowUnacknowledged(maxAutoPrefetch)
			h.slotTimer = time.AfterFunc(time.Until(arrivedAt.Add(maxPrefetchWait)), h.releaseIfWaiting)
		}
	}
}

// releaseIfWaiting passes an overdue task to Work without a slot, where it is Unstarted.
func (h *HeldTask) releaseIfWaiting() {
	if h.link.slots.Remove(h) {
		h.link.work([]*HeldTask{h}, nil)
	}
}

// missesSlot reports whether a prefetched task is overdue, or would overtake an overdue one. It reads the clock, because
// timers are late after the process stalls.
func (l *Link) missesSlot(arrivedAt time.Time) bool {
	if missedAt := l.missedSlotAt.Load(); missedAt != nil && arrivedAt.Before(*missedAt) {
		return true
	}
	now := time.Now()
	if now.Sub(arrivedAt) < maxPrefetchWait {
		return false
	}
	l.missedSlotAt.Store(&now)
	return true
}

func (l *Link) work(tasks []*HeldTask, slot slots.Slot) {
	defer l.forget(tasks...)
	for _, h := range tasks {
		h.hasMissedSlot.Store(h.isPrefetched && l.missesSlot(h.arrivedAt))
	}
	l.Work(tasks, slot)
}

func (l *Link) forget(tasks ...*HeldTask) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range tasks {
		h.cancel(nil)
		l.drop(h)
		h.isForgotten = true
		h.prune()
	}
}

// drop stops holding a task. The caller must hold the lock.
func (l *Link) drop(h *HeldTask) {
	if l.held[h.Task.Lease()] != h {
		return
	}
	h.keeper.Stop()
	if h.isPrefetched {
		h.slotTimer.Stop()
	}
	delete(l.held, h.Task.Lease())
	if len(l.held) == 0 {
		close(l.emptied)
		l.emptied = make(chan struct{})
	}
}

// Holds returns the number of held tasks, and a channel that is closed once there are none.
func (l *Link) Holds() (int, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.held) == 0 {
		none := make(chan struct{})
		close(none)
		return 0, none
	}
	return len(l.held), l.emptied
}

// Abandon stops holding a task whose handler is still running, so that a shutdown doesn't wait for it.
func (h *HeldTask) Abandon() {
	h.cancel(ErrLost)
	h.link.mu.Lock()
	defer h.link.mu.Unlock()
	h.isAbandoned = true
	h.link.drop(h)
	// The server would otherwise deliver this attempt again after a reconnect.
	if !h.link.hasNoStream && !isClosed(h.revoked) {
		h.link.abandoned[h.Task.Lease()] = true
	}
}

// Revoked returns a channel that is closed once the server has ended the lease. An expiry on this process's clock ends
// only the Context.
func (h *HeldTask) Revoked() <-chan struct{} {
	return h.revoked
}

func (h *HeldTask) setRevoked() {
	h.revoking.Do(func() { close(h.revoked) })
}

// revoke handles the server's report that the lease is lost.
func (h *HeldTask) revoke() {
	h.setRevoked()
	h.lose()
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}

func (h *HeldTask) lossCause() error {
	if overrun := h.Overrun(); overrun != nil {
		return overrun
	}
	return ErrLost
}

func (h *HeldTask) lose() {
	h.mu.Lock()
	h.cancel(h.lossCause())
	h.mu.Unlock()
	// The caller may hold the link's lock.
	go h.Follow(false)
	if h.link.slots.Remove(h) {
		go h.link.forget(h)
	}
}

// Begin decides whether the task may start. It reads the clock, because timers are late after the process stalls.
func (h *HeldTask) Begin() State {
	if !h.hasMissedSlot.Load() {
		h.confirmed.Wait()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch startWithin := time.Duration(h.Task.StartBy - h.Task.UpdateTime); {
	case h.Context.Err() != nil, time.Now().After(h.expiresAt):
		return Lost
	case h.link.draining.Err() != nil, h.hasMissedSlot.Load(), startWithin > 0 && time.Since(h.arrivedAt) > startWithin:
		return Unstarted
	}
	now := time.Now()
	h.beganAt.Store(&now)
	return Running
}

func (h *HeldTask) setExpiry(expiresAt time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if expiresAt.After(h.expiresAt) {
		h.expiresAt = expiresAt
	}
}

func (h *HeldTask) expiry() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.expiresAt
}

// IsLeaseLost reports whether an operation was rejected because this worker no longer holds the task.
func IsLeaseLost(err error) bool {
	code := wire.CodeOf(err)
	return code == wire.NotFound || code == wire.FailedPrecondition
}

// heartbeat keeps extending the lease from now on. If isLate is set, the first extension precedes the task's start.
func (h *HeldTask) heartbeat(isLate bool) {
	length := h.link.Claim.OverrideTimeout.Duration()
	// Allow for the time that the task spent in transit.
	since := h.arrivedAt.Add(-min(stallCheckInterval, length/12))
	h.setExpiry(since.Add(length))
	first := time.Until(since.Add(length / extensions))
	if isLate {
		first = 0
		h.confirmed.Add(1)
	}
	h.keeper = time.AfterFunc(first, func() {
		if h.extend(length); isLate {
			h.confirmed.Done()
		}
		for h.Context.Err() == nil {
			h.sleep(max(time.Until(h.expiry().Add(length/extensions-length)), length/100))
			h.extend(length)
		}
	})
}

// extend retries the extension until the lease expires.
func (h *HeldTask) extend(length time.Duration) {
	ctx, cancel := context.WithDeadline(h.Context, h.expiry())
	defer cancel()
	for ctx.Err() == nil {
		requestedAt := time.Now()
		err := h.sendExtend(ctx, wire.Extend{Timeout: h.link.Claim.OverrideTimeout, Handler: h.report(h.handlerState())})
		if err == nil {
			h.setExpiry(requestedAt.Add(length))
			return
		}
		if IsLeaseLost(err) {
			h.setRevoked()
			break
		}
		select {
		case <-ctx.Done():
		case <-time.After(length / 10):
		}
	}
	isRenewed := ctx.Err() != nil && (h.isConfirming.Load() || time.Now().Before(h.expiry()))
	if h.Context.Err() == nil && !isRenewed {
		interrupt := h.onExpiry.Load()
		h.hasExpired.Store(ctx.Err() == context.DeadlineExceeded)
		if interrupt != nil && h.hasExpired.Load() {
			(*interrupt)()
		}
		h.lose()
	}
}

func (h *HeldTask) sendExtend(ctx context.Context, request wire.Extend) error {
	request.Target = h.Task.Target()
	result, err := h.link.send(&request)(ctx)
	h.exceed(result.ExceededTimeLimit)
	h.isCanceling.CompareAndSwap(false, result.IsCanceling)
	return err
}

// Report sends the latest progress to the server, at most once per second.
func (h *HeldTask) Report(progress wire.Progress) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.untold = &progress
	h.progress.Store(&progress)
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
		err := h.sendExtend(h.Context, wire.Extend{Progress: progress, OnlyProgress: true})
		if failed = nil; IsLeaseLost(err) {
			h.revoke()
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
