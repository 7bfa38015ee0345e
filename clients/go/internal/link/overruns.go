package link

// This file handles the attempts that the server ends at their queue's time limit.

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	lookUpFor = 5 * time.Second
	// Collecting the stacks stops all goroutines, so attempts that end together share the result. Each has run for longer.
	shareStacksFor = 500 * time.Millisecond
	maxStacksBytes = 16 << 20
)

// ErrTimeLimit is the cause with which a handler's context ends at its time limit.
var ErrTimeLimit = errors.New("the attempt exceeded its time limit")

// Overrun is the cause with which a task's context is canceled at its queue's time limit.
type Overrun struct {
	limit time.Duration
	// Those of all goroutines, from before the handler was canceled.
	stacks string
}

func (o *Overrun) Error() string {
	return fmt.Sprint("the attempt exceeded its queue's time limit of ", o.limit)
}

// Is also matches ErrLost, because the server has ended the lease.
func (o *Overrun) Is(target error) bool {
	return target == ErrTimeLimit || target == ErrLost
}

// StackOfChild returns the stack of a goroutine that the calling one has started in the function with this name, or "".
// Finding it by its parent spares all other attempts the cost of recording their goroutine's id.
func (o *Overrun) StackOfChild(function string) string {
	var own [32]byte
	id := strings.Fields(string(own[:runtime.Stack(own[:], false)]))[1]
	for stack := range strings.SplitSeq(o.stacks, "\n\n") {
		if strings.Contains(stack, "."+function+" in goroutine "+id+"\n") {
			return stack
		}
	}
	return ""
}

// Overrun returns nil unless the server has reported that the attempt exceeded its queue's time limit.
func (h *HeldTask) Overrun() *Overrun {
	return h.overrun.Load()
}

// exceed ends the attempt if the server has reported a limit.
func (h *HeldTask) exceed(limit wire.Int) {
	if limit > 0 && h.Overrun() == nil {
		overrun := &Overrun{limit: limit.Duration()}
		if h.handlerState() == wire.HandlerRunning {
			overrun.stacks = h.link.allStacks()
		}
		h.overrun.CompareAndSwap(nil, overrun)
		h.revoke()
	}
}

// lookUpOverrun finds out why a step or a completion has lost its lease. Only a heartbeat's response has the reason.
func (h *HeldTask) lookUpOverrun(ctx context.Context) {
	if isClosed(h.revoked) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lookUpFor)
	defer cancel()
	var found struct {
		Task struct {
			Overrun struct{ Attempt, TimeLimit wire.Int }
		}
	}
	err := h.link.nodes.Do(ctx, nodes.Call{Method: "GetTask", Request: wire.Get{UUID: h.Task.UUID}, Answer: &found})
	if err == nil && found.Task.Overrun.Attempt == h.Task.Attempt {
		h.exceed(found.Task.Overrun.TimeLimit)
	}
}

func (l *Link) allStacks() string {
	if recent := l.stacks.Load(); recent != nil {
		return *recent
	}
	buffer := make([]byte, min(2048*(runtime.NumGoroutine()+100), maxStacksBytes))
	stacks := string(buffer[:runtime.Stack(buffer, true)])
	l.stacks.Store(&stacks)
	time.AfterFunc(shareStacksFor, func() { l.stacks.Store(nil) })
	return stacks
}
