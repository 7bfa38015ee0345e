package steps

import (
	"bytes"
	"cmp"
	"runtime"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Operation is one call of a handler, until it returns.
type Operation struct {
	Name string
	// Events are the names whose values it returns. Without any, it precedes all other operations.
	Events   []string
	OnCancel string
	IsRace   bool
	// IsNested means that a step's function makes the call, which then has no turn.
	IsNested bool

	journal   *Journal
	woken     chan struct{}
	blockedOn *condition
	wantsTurn bool
	// Its position, once that is certain. Each change compares all operations.
	placed position
}

// Enter registers an operation, which must Leave. It precedes Ask, or else a later value could overtake the operation.
func (j *Journal) Enter(o *Operation) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.prepare()
	if o.journal, o.woken = j, make(chan struct{}, 1); o.IsNested {
		return
	}
	j.operations = append(j.operations, o)
	if j.hasBranches = j.hasBranches || len(j.operations) > 1; !j.hasBranches {
		return
	}
	delete(j.leftAt, goroutineID())
	if slices.ContainsFunc(o.Events, func(name string) bool { return j.skipped[name] }) {
		j.warn("a replay reached a step too late for its saved order, so goroutines that share state may behave differently; move slow work into steps")
	}
}

// Leave ends the operation, and begins its goroutine's turn.
func (o *Operation) Leave() {
	j := o.journal
	if j.Halted() == ErrSuspended && !o.IsNested {
		// In a test's replay, the error would make an errgroup interrupt the steps of other goroutines.
		j.AwaitRunning(longPatience)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.operations = slices.DeleteFunc(j.operations, func(each *Operation) bool { return each == o })
	if j.hasBranches && !o.IsNested {
		j.turnHolder = goroutineID()
		j.leftAt[j.turnHolder] = time.Now()
	}
	j.touch()
}

// touch records a change, and wakes the operations that it concerns. The caller must hold the lock, as for all below.
func (j *Journal) touch() {
	j.activeAt = time.Now()
	head, driver := j.head(), j.driver()
	for _, each := range j.operations {
		if each == head || each == driver || each.blockedOn != nil && !each.isBlocked() {
			select {
			case each.woken <- struct{}{}:
			default:
			}
		}
	}
}

// sleep returns after the duration, or earlier after a change.
func (o *Operation) sleep(span time.Duration) (hasExpired bool) {
	o.journal.unlocked(func() {
		select {
		case <-o.woken:
		case <-o.journal.closed:
		case <-time.After(span):
			hasExpired = true
		}
	})
	return hasExpired
}

// linger is like sleep, for a delay of the worker's own, which must not use up the handler's time limit.
func (o *Operation) linger(span time.Duration) {
	if o.sleep(min(span, awayFor)) && span > awayFor {
		now := time.Now()
		o.journal.savedAt.Store(&now)
	}
}

// interruption returns the reason why no operation may wait any longer, or nil.
func (j *Journal) interruption() error {
	select {
	case <-j.closed:
		return cmp.Or(j.Halted(), errEnded)
	default:
		return j.Halted()
	}
}

func (j *Journal) stepOrder(isOptional bool) string {
	switch {
	case isOptional:
		return wire.Optional
	case j.hasBranches:
		return wire.Concurrent
	}
	return wire.Sequential
}

// goroutineID tells apart callers that share a context. A stack trace begins with "goroutine 7 [running]".
func goroutineID() string {
	var trace [32]byte
	id, _, _ := bytes.Cut(trace[:runtime.Stack(trace[:], false)], []byte("["))
	return string(id)
}
