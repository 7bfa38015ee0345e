package link

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	maxClaimed = 1000
	// The proxy may have been replaced by one that supports streams by then.
	streamAgainAfter = 5 * time.Minute
	// How long to wait for the response to a canceled claim.
	askAgainFor = 300 * time.Millisecond
)

// poll claims tasks with unary calls. It returns nil if the context ends, or if a stream should be tried again.
func (l *Link) poll(ctx context.Context) error {
	began := time.Now()
	for failures := 0; ctx.Err() == nil; {
		l.mu.Lock()
		free, holds := l.slots.Free()-l.Prefetch, len(l.held)
		l.mu.Unlock()
		if l.draining.Err() != nil {
			l.setDrained()
			free = 0
		} else if holds == 0 && time.Since(began) > streamAgainAfter {
			return nil
		}
		if free <= 0 {
			select {
			case <-l.wake:
			case <-ctx.Done():
			case <-l.nodes.Closed():
				return nodes.ErrClosed
			}
			continue
		}
		err := l.claimByCall(ctx, min(free, maxClaimed))
		switch {
		case err == nil:
			l.wasServed, failures = true, 0
			continue
		case errors.Is(err, nodes.ErrClosed):
			return err
		case ctx.Err() != nil || l.draining.Err() != nil:
			continue
		case wire.CodeOf(err) != wire.Unavailable:
			if err := l.handleRejection(err); err != nil {
				return err
			}
		}
		failures++
		l.nodes.Sleep(l.draining, nodes.Backoff(failures)+wire.RetryAfter(err))
	}
	return nil
}

func (l *Link) claimByCall(ctx context.Context, most int) error {
	request := wire.Claims{Next: l.Claim, MaxTasks: most}
	request.Next.WaitMs = wire.Int(nodes.LongestWait.Milliseconds())
	var answer wire.WorkResponse
	call := nodes.Call{
		Method: "GetNextTasks", Request: request, Answer: &answer, Key: nodes.NewKey(), Wait: nodes.LongestWait, RetryFor: retryFor,
		Header: l.claimHeader(l.countAbandoned()),
	}
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.draining, cancel)()
	began := time.Now()
	tries, err := l.nodes.Count(waiting, call)
	if err != nil && l.draining.Err() != nil {
		// The claim may just have succeeded, which would block its tasks until their leases expire. Repeating it with
		// the same idempotency key returns them.
		again, cancel := context.WithTimeout(ctx, askAgainFor)
		defer cancel()
		err = l.nodes.Do(again, call)
	}
	if arrivedAt := time.Now(); err == nil && len(answer.Tasks) > 0 {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.hasOrderedQueue = slices.Contains(answer.Capabilities, wire.OrderedQueues)
		l.take(ctx, answer.Tasks, len(answer.Tasks), arrivedAt, tries > 1 || time.Since(began) > lateAfter)
	}
	return err
}
