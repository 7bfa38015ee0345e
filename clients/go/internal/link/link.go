// Package link is a worker's side of its tasks: it takes as many as there are free slots, keeps their leases, and tells the server what
// came of them. No code of the program runs here, so no handler can hold it up.
package link

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// How long the worker tries to tell the server something, however impatient its client is.
	patience = time.Minute
	// A longer act goes by a call: if the server found it too long, that would end the stream, and each one after it.
	mostActBytes = 128 << 10
	// How often the link makes sure that the process runs.
	lookEvery = 250 * time.Millisecond
	// If a task may have been on its way for longer, its lease is extended before the work.
	lateAfter = time.Second
	// How long a worker that stops waits for tasks that are on their way: with a stream, whose node says when they have come, and without.
	drainStreamFor = 5 * time.Second
	drainFor       = 500 * time.Millisecond
)

// errNoStream answers the acts that wait when it turns out that there is no stream for them.
var errNoStream = errors.New("there is no stream")

// Link is a worker's way to the server: a stream, or calls where there is none.
type Link struct {
	nodes   *nodes.Nodes
	claim   wire.Claim
	slots   int
	work    func(*Held)
	session string
	// Wakes whoever asks for tasks, or sends acts.
	wake     chan struct{}
	draining context.Context
	drain    context.CancelFunc
	drained  context.Context
	setDry   context.CancelFunc
	// Whether a stream is open, and has said hello.
	isConnected atomic.Bool
	// Only for the goroutine of Run.
	wasServed bool
	refusals  nodes.Rarely

	mu   sync.Mutex
	held map[wire.Lease]*Held
	// How many of them need nothing more than the answer to their completion.
	completing int
	// Closed and replaced when the last task is freed.
	emptied          chan struct{}
	hasNoStream      bool
	lastID           wire.Int
	unanswered       map[wire.Int]*asked
	unsent           []wire.Int
	looked, standing time.Time
}

// asked is an act without an answer.
type asked struct {
	message json.RawMessage
	answer  chan error
}

// New makes a link that calls work in a goroutine for each task. The slot is free again once that returns.
func New(to *nodes.Nodes, claim wire.Claim, slots int, work func(*Held)) *Link {
	l := &Link{
		nodes: to, claim: claim, slots: slots, work: work, session: nodes.NewKey(),
		wake: make(chan struct{}, 1), emptied: make(chan struct{}), looked: time.Now(),
		held: map[wire.Lease]*Held{}, unanswered: map[wire.Int]*asked{},
	}
	l.draining, l.drain = context.WithCancel(context.Background())
	l.drained, l.setDry = context.WithCancel(context.Background())
	return l
}

// Run brings tasks until the context ends, and then returns nil. It ends with an error if the server refuses the worker from the start,
// or the client is closed. The contexts of tasks have the values of this one.
func (l *Link) Run(ctx context.Context) error {
	defer l.setDry()
	defer l.useStream(false)
	looking, stop := context.WithCancel(ctx)
	defer stop()
	go l.look(looking)
	for ctx.Err() == nil {
		l.useStream(true)
		if err := l.runStreams(ctx); err != nil || ctx.Err() != nil {
			return err
		}
		l.useStream(false)
		if err := l.runCalls(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Drain asks for no more tasks. The channel is closed once none are on their way, or that has taken too long.
func (l *Link) Drain() <-chan struct{} {
	l.drain()
	l.stir()
	if l.isConnected.Load() {
		time.AfterFunc(drainStreamFor, l.setDry)
	} else {
		time.AfterFunc(drainFor, l.setDry)
	}
	return l.drained.Done()
}

// Holds says how many tasks there are, and gives a channel that is closed once there are none.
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

// refused deals with an error that is the server's word on this worker. It returns it if the worker should end.
func (l *Link) refused(err error) error {
	code := wire.CodeOf(err)
	if !l.wasServed && (code == wire.InvalidArgument || code == wire.PermissionDenied) {
		return err
	}
	if l.refusals.IsDue(err.Error()) {
		message := "the server refuses this worker, which goes on trying"
		if code == wire.Unauthenticated {
			message += "; CORNDOGS_TOKEN_FILE names a token's file"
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
		l.leaveToCalls()
	}
}

// leaveToCalls lets each act without an answer go by a call. It needs the lock.
func (l *Link) leaveToCalls() {
	for _, act := range l.unanswered {
		act.answer <- errNoStream
	}
	clear(l.unanswered)
}

func (l *Link) stir() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// look notices that the process has stood still, as on a paused machine: the tasks that it reads then may be another worker's by now.
func (l *Link) look(ctx context.Context) {
	ticker := time.NewTicker(lookEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			l.mu.Lock()
			l.hasStoodStill()
			l.mu.Unlock()
		}
	}
}

// hasStoodStill says whether that was a moment ago. It needs the lock.
func (l *Link) hasStoodStill() bool {
	now := time.Now()
	if now.Sub(l.looked) > lateAfter {
		l.standing = now
	}
	l.looked = now
	return now.Sub(l.standing) < lateAfter
}

// free is how many tasks could begin now. It needs the lock.
//
// A task whose completion is under way needs its slot no more: so the claim of the next one travels with it, and both cost the server
// one log entry. That holds for as many tasks as there are slots.
func (l *Link) free() int {
	return max(l.slots+min(l.completing, l.slots)-len(l.held), 0)
}

// take begins the work on tasks. It needs the lock.
func (l *Link) take(ctx context.Context, tasks []*wire.Task, isLate bool) {
	isLate = l.hasStoodStill() || isLate
	for _, task := range tasks {
		if task == nil || l.held[wire.Lease{UUID: task.UUID, Attempt: task.Attempt}] != nil {
			continue
		}
		held := newHeld(ctx, l, task)
		l.held[held.lease()] = held
		go func() {
			defer l.release(held)
			held.keep(isLate)
			l.work(held)
		}()
	}
}

func (l *Link) release(held *Held) {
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
	l.stir()
}

// act changes a task. If none matched, the error has the code NotFound.
func (l *Link) act(ctx context.Context, held *Held, act wire.Act) error {
	message, err := json.Marshal(act)
	if err != nil {
		return err
	}
	field, method := act.Names()
	l.mu.Lock()
	// A completion with a next task may have to wait for room.
	if complete, ok := act.(*wire.Complete); ok && complete.NextTask == nil && !held.isCompleting {
		held.isCompleting = true
		l.completing++
	}
	var waiting *asked
	if !l.hasNoStream && len(message) <= mostActBytes {
		l.lastID++
		waiting = &asked{fmt.Appendf(nil, `{"id":"%d","%s":%s}`, l.lastID, field, message), make(chan error, 1)}
		l.unanswered[l.lastID] = waiting
		l.unsent = append(l.unsent, l.lastID)
	}
	id := l.lastID
	l.mu.Unlock()
	l.stir()
	if waiting != nil {
		if err := l.await(ctx, id, waiting); err != errNoStream {
			return err
		}
	}
	return l.actByCall(ctx, method, message)
}

func (l *Link) await(ctx context.Context, id wire.Int, waiting *asked) error {
	timer := time.NewTimer(max(patience, l.nodes.RetryFor))
	defer timer.Stop()
	select {
	case err := <-waiting.answer:
		return err
	case <-ctx.Done():
	case <-timer.C:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.unanswered, id)
	return wire.Errorf(wire.Unavailable, "no answer over the worker's stream in time")
}
