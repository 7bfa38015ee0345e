// Package link manages a worker's tasks: it claims them for the free slots and the prefetch buffer, extends their
// leases, and reports their outcomes to the server. No application code runs here, so no handler can block it.
package link

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/slots"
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

// Options describes a worker.
type Options struct {
	Claim                 wire.Claim
	Concurrency, Prefetch int
	MaxAbandoned          int
	// AutoPrefetch lets the server deliver tasks beyond the credit.
	AutoPrefetch bool
	// Batching must not block.
	Batching func(*wire.Task) slots.Batching
	// Work is called in a goroutine for each batch, whose tasks are held until it returns or abandons them.
	Work func([]*HeldTask, slots.Slot)
	// Once GraceOver is closed, operations no longer wait for capacity.
	GraceOver <-chan struct{}
}

// Link is a worker's connection to the server: a stream, or unary calls if streams are unavailable.
type Link struct {
	Options
	nodes   *nodes.Nodes
	slots   slots.Scheduler[*HeldTask]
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
	isConnected      atomic.Bool
	missedSlotAt     atomic.Pointer[time.Time]
	stacks           atomic.Pointer[string]
	rejections, full nodes.LogThrottle
	// Held for reading to keep the next message from being built.
	corked sync.RWMutex

	// Used only by the goroutine that calls Run.
	wasServed bool

	mu   sync.Mutex
	held map[wire.Lease]*HeldTask
	// By uuid: the held attempts, and those whose handlers are still running.
	attempts map[string][]*HeldTask
	// The tasks whose handlers are followed, by a channel that is closed once the process may exit.
	followers sync.Map
	// Closed at the end of the shutdown.
	exiting chan struct{}
	// Attempts whose handlers outlived their slots, until the server reports their leases as lost.
	abandoned map[wire.Lease]bool
	// Closed and replaced when the last task is freed.
	emptied              chan struct{}
	hasNoStream          bool
	hasOrderedQueue      bool
	lastID               wire.Int
	pending              map[wire.Int]*pendingOperation
	unsent               []wire.Int
	checkedAt, stalledAt time.Time
}

// New doesn't connect yet.
func New(to *nodes.Nodes, options Options) *Link {
	l := &Link{
		Options: options, nodes: to, session: rand.Text(),
		wake: make(chan struct{}, 1), emptied: make(chan struct{}), checkedAt: time.Now(), abandoned: map[wire.Lease]bool{},
		held: map[wire.Lease]*HeldTask{}, pending: map[wire.Int]*pendingOperation{},
		attempts: map[string][]*HeldTask{}, exiting: make(chan struct{}),
	}
	l.header = http.Header{
		"Corndogs-Client": {"go/" + wire.Version}, "Corndogs-Slots": {strconv.Itoa(l.Concurrency)}, "Corndogs-Instance": {rand.Text()},
		"Corndogs-Reports": {"handlers"}, "Corndogs-Confirms": {"late"},
	}
	l.slots = slots.Scheduler[*HeldTask]{
		Concurrency: l.Concurrency, Prefetch: l.Prefetch, MaxAbandoned: l.MaxAbandoned, Run: l.work, Changed: l.notify,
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

// Drain stops requesting tasks, and passes the waiting ones to Work. The channel is closed once none are in transit, or
// after a timeout.
func (l *Link) Drain() <-chan struct{} {
	l.drain()
	l.slots.Stop()
	l.announceStop()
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

func (l *Link) countAbandoned() (abandoned wire.Abandoned) {
	abandoned.Count, abandoned.OccupiedSlots = l.slots.Abandoned()
	return abandoned
}

// claimHeader returns the header of a new stream, a claim or an operation.
func (l *Link) claimHeader(abandoned wire.Abandoned) http.Header {
	header := l.header.Clone()
	if abandoned.Count > 0 {
		header.Set("Corndogs-Abandoned", fmt.Sprintf("%d,%d", abandoned.Count, abandoned.OccupiedSlots))
	}
	return header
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
// may already belong to another worker. Its ticks also send the receipts.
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
			l.sendReceipts()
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
