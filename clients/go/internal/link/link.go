// Package link manages a worker's tasks: it claims them for the free slots and the prefetch buffer, extends their
// leases, and reports their outcomes to the server. No application code runs here, so no handler can block it.
package link

import (
	"context"
	"crypto/rand"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// The minimum time for which the worker retries a call, even if its client's RetryFor is shorter.
	retryFor = time.Minute
	// A larger operation is sent as a unary call: if the server rejected its size, that would end the stream and every
	// later one.
	maxOperationBytes = 128 << 10
	// How often the link checks whether the process has stalled.
	stallCheckInterval = 250 * time.Millisecond
	// If a task may have been in transit for longer, its lease is extended before the work starts.
	lateAfter = time.Second
	// How long a stopping worker waits for tasks in transit: with a stream, whose node confirms when all have been
	// sent, and without one.
	drainStreamFor = 5 * time.Second
	drainFor       = 500 * time.Millisecond
)

// Link is a worker's connection to the server: a stream, or unary calls if streams are unavailable.
type Link struct {
	nodes *nodes.Nodes
	claim wire.Claim
	// The number of slots, plus that of prefetched tasks.
	slots   int
	work    func(*HeldTask)
	session string
	// Describes the worker to the server.
	header http.Header
	// Wakes the goroutine that requests tasks or sends operations.
	wake       chan struct{}
	draining   context.Context
	drain      context.CancelFunc
	drained    context.Context
	setDrained context.CancelFunc
	// Whether a stream is open and has sent its hello.
	isConnected atomic.Bool
	// Used only by the goroutine that calls Run.
	wasServed  bool
	rejections nodes.LogThrottle
	// Held to keep the next message from being built.
	corked sync.Mutex
	probe  struct {
		sync.Mutex
		at    time.Time
		isOld bool
	}

	mu   sync.Mutex
	held map[wire.Lease]*HeldTask
	// The number of held tasks that wait only for the response to their completion.
	completing int
	// Closed and replaced when the last task is freed.
	emptied    chan struct{}
	extraSlots int
	// Closed when the last task that arrived has had its turn; nil without prefetch, where the order doesn't matter.
	lastTurn             chan struct{}
	warned               map[string]bool
	hasNoStream          bool
	lastID               wire.Int
	pending              map[wire.Int]*pendingOperation
	unsent               []wire.Int
	checkedAt, stalledAt time.Time
}

// New creates a link that calls work in a goroutine for each task. The task's slot is freed when work returns.
func New(to *nodes.Nodes, claim wire.Claim, slots, prefetch int, work func(*HeldTask)) *Link {
	l := &Link{
		nodes: to, claim: claim, slots: slots + prefetch, work: work, session: rand.Text(),
		wake: make(chan struct{}, 1), emptied: make(chan struct{}), checkedAt: time.Now(),
		held: map[wire.Lease]*HeldTask{}, pending: map[wire.Int]*pendingOperation{}, warned: map[string]bool{},
	}
	l.header = http.Header{
		"Corndogs-Client": {"go/" + wire.Version}, "Corndogs-Slots": {strconv.Itoa(slots)}, "Corndogs-Instance": {rand.Text()},
	}
	if prefetch > 0 {
		l.lastTurn = make(chan struct{})
		close(l.lastTurn)
	}
	l.draining, l.drain = context.WithCancel(context.Background())
	l.drained, l.setDrained = context.WithCancel(context.Background())
	return l
}

// Run receives tasks until the context ends, and then returns nil. It returns an error if the server rejects the worker
// at startup, or if the client is closed. The tasks' contexts inherit the values of ctx.
func (l *Link) Run(ctx context.Context) error {
	defer l.setDrained()
	defer l.useStream(false)
	monitoring, stop := context.WithCancel(ctx)
	defer stop()
	go l.detectStalls(monitoring)
	for ctx.Err() == nil {
		l.useStream(true)
		if err := l.runStreams(ctx); err != nil || ctx.Err() != nil {
			return err
		}
		l.useStream(false)
		if err := l.poll(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Drain stops requesting tasks. The channel is closed once none are in transit, or after a timeout.
func (l *Link) Drain() <-chan struct{} {
	l.drain()
	l.notify()
	if l.isConnected.Load() {
		time.AfterFunc(drainStreamFor, l.setDrained)
	} else {
		time.AfterFunc(drainFor, l.setDrained)
	}
	return l.Drained()
}

// Drained returns the channel of [Link.Drain].
func (l *Link) Drained() <-chan struct{} {
	return l.drained.Done()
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

// handleRejection handles the server's rejection of this worker. It returns the error if the worker should stop.
func (l *Link) handleRejection(err error) error {
	code := wire.CodeOf(err)
	if !l.wasServed && (code == wire.InvalidArgument || code == wire.PermissionDenied) {
		return err
	}
	if l.rejections.IsDue(err.Error()) {
		message := "the server rejected this worker; retrying"
		if code == wire.Unauthenticated {
			message += "; set CORNDOGS_TOKEN_FILE to the path of a token file"
		}
		l.nodes.Log().Warn(message, "error", err)
	}
	return nil
}

func (l *Link) useStream(is bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hasNoStream = !is
	if !is {
		l.fallBackToCalls()
	}
}

// fallBackToCalls makes each pending operation use a unary call. The caller must hold the lock.
func (l *Link) fallBackToCalls() {
	for _, operation := range l.pending {
		close(operation.answer)
	}
	clear(l.pending)
}

func (l *Link) notify() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// detectStalls detects that the process was suspended, as on a paused machine. Tasks that are read just after a stall
// may already belong to another worker.
func (l *Link) detectStalls(ctx context.Context) {
	ticker := time.NewTicker(stallCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			l.mu.Lock()
			l.hasStalled()
			l.mu.Unlock()
		}
	}
}

// hasStalled reports whether the process stalled recently. The caller must hold the lock.
func (l *Link) hasStalled() bool {
	now := time.Now()
	if now.Sub(l.checkedAt) > lateAfter {
		l.stalledAt = now
	}
	l.checkedAt = now
	return now.Sub(l.stalledAt) < lateAfter
}

// free returns how many more tasks the link may hold. The caller must hold the lock.
//
// A task that is being completed no longer needs its slot, so the next claim is sent with the completion and both share
// one log entry on the server. This applies to at most as many tasks as there are slots.
func (l *Link) free() int {
	return max(l.slots+l.extraSlots+min(l.completing, l.slots)-len(l.held), 0)
}

// take starts processing the tasks. The caller must hold the lock.
func (l *Link) take(ctx context.Context, tasks []*wire.Task, isLate bool) {
	isLate = l.hasStalled() || isLate
	for _, task := range tasks {
		if task == nil || l.held[wire.Lease{UUID: task.UUID, Attempt: task.Attempt}] != nil {
			continue
		}
		held := newHeldTask(ctx, l, task)
		l.held[held.lease()] = held
		if l.lastTurn != nil {
			held.previousTurn, held.turn = l.lastTurn, make(chan struct{})
			l.lastTurn = held.turn
		}
		go func() {
			defer l.release(held)
			held.heartbeat(isLate)
			l.work(held)
		}()
	}
}

func (l *Link) release(held *HeldTask) {
	held.end()
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.held, held.lease())
	if held.isCompleting {
		l.completing--
	}
	if len(l.held) == 0 {
		close(l.emptied)
		l.emptied = make(chan struct{})
	}
	l.notify()
}

// Resize changes the number of tasks that the link may hold. Tasks that it has already requested still arrive.
func (l *Link) Resize(by int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.extraSlots += by
	l.notify()
}
