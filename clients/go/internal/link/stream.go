package link

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// The size limit for the operations of one message, unless a single operation is larger.
const maxMessageBytes = 512 << 10

const maxMessageOperations = 1000

var errLeaving = errors.New("the node is shutting down")

// streamState records what one stream has sent and received. It is guarded by the link's lock.
type streamState struct {
	credit, received int
	hasSentDrain     bool
	// The stream's first tasks may have been claimed for the previous stream.
	followsAnother bool

	heardAt, doubtUntil time.Time
	// The counts that the server knows.
	abandoned wire.Abandoned
}

// mayBeStale records a message's arrival, and reports whether the leases of its tasks must be confirmed. After a silence
// of a whole lease, the connection may have stalled, and a task that starts unconfirmed could share its key.
func (s *streamState) mayBeStale(response *wire.WorkResponse, arrivedAt time.Time, lease time.Duration) bool {
	if arrivedAt.Sub(s.heardAt) > lease {
		s.doubtUntil = arrivedAt.Add(lateAfter)
	}
	s.heardAt = arrivedAt
	isUnconfirmed := func(task *wire.Task) bool { return task != nil && task.ReportsHandler && !task.IsReserved }
	return s.followsAnother && s.received == 0 || arrivedAt.Before(s.doubtUntil) && slices.ContainsFunc(response.Tasks, isUnconfirmed)
}

// runStreams keeps a stream open, and fails over to another node if necessary. It returns nil if the context ends or
// streams are unavailable.
//
// The session stays the same, so the server knows which tasks this worker holds and resends those that never arrived.
// Unacknowledged operations are resent too; each specifies its attempt, so it is applied only once.
func (l *Link) runStreams(ctx context.Context) error {
	prefetch := strconv.Itoa(l.Prefetch)
	if l.AutoPrefetch {
		prefetch = "auto"
	}
	for tries, isFirst := 0, true; ctx.Err() == nil; tries, isFirst = tries+1, false {
		state := &streamState{followsAnother: !isFirst, heardAt: time.Now(), abandoned: l.countAbandoned()}
		header := l.claimHeader(state.abandoned)
		header.Set("Corndogs-Prefetch", prefetch)
		stream := l.nodes.Open(ctx, header)
		hasSpoken, err := l.serve(ctx, stream, state)
		if hasSpoken {
			tries = 0
		}
		code := wire.CodeOf(err)
		if code == wire.InvalidArgument || code == wire.ResourceExhausted {
			// An operation that the server can't accept would end every stream, whereas a unary call fails in
			// isolation.
			l.mu.Lock()
			l.fallBackToCalls()
			l.mu.Unlock()
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, nodes.ErrClosed):
			return err
		case code == wire.Unimplemented:
			if l.rejections.IsDue(string(code)) {
				l.nodes.Log().Info("streams are unavailable on this connection; falling back to polling", "reason", err)
			}
			return nil
		case code == wire.Unauthenticated && stream.HasOldToken():
		case code == wire.Unauthenticated, code == wire.InvalidArgument, code == wire.PermissionDenied:
			if err := l.handleRejection(err); err != nil {
				return err
			}
		default:
			stream.Failed(err)
		}
		stream.Leave()
		l.nodes.Sleep(ctx, nodes.Backoff(tries)+wire.RetryAfter(err))
	}
	return nil
}

// serve serves one stream until it ends.
func (l *Link) serve(ctx context.Context, stream *nodes.Stream, streamState *streamState) (hasSpoken bool, err error) {
	hello := l.hello(streamState)
	written := make(chan struct{})
	go func() {
		defer close(written)
		l.write(stream, streamState, hello)
	}()
	for err == nil {
		var response wire.WorkResponse
		if err = stream.Receive(&response); err == nil {
			hasSpoken, l.wasServed = true, true
			err = l.read(ctx, streamState, &response, time.Now())
		}
	}
	stream.Close()
	<-written
	return hasSpoken, err
}

// hello builds the first message: the tasks that this worker holds, and its claim.
func (l *Link) hello(streamState *streamState) *wire.WorkRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unsent = slices.Sorted(maps.Keys(l.pending))
	request := l.nextRequest(streamState)
	held := slices.AppendSeq(slices.Collect(maps.Keys(l.held)), maps.Keys(l.abandoned))
	request.Hello = &wire.Hello{Claim: l.Claim, Held: held, Session: l.session}
	return request
}

func (l *Link) write(stream *nodes.Stream, streamState *streamState, request *wire.WorkRequest) {
	defer l.isConnected.Store(false)
	for {
		saysSomething := request.Hello != nil || request.Credit > 0 || request.Drain || len(request.Acts) > 0 || request.Abandoned != nil
		if saysSomething && stream.Send(request) != nil {
			return
		}
		l.isConnected.Store(true)
		select {
		case <-stream.Done():
			return
		case <-l.wake:
		}
		l.corked.Lock()
		l.mu.Lock()
		request = l.nextRequest(streamState)
		l.mu.Unlock()
		l.corked.Unlock()
	}
}

// nextRequest builds a message with everything that has not been sent yet. The caller must hold the lock.
func (l *Link) nextRequest(streamState *streamState) *wire.WorkRequest {
	request := &wire.WorkRequest{}
	for size := 0; len(l.unsent) > 0 && size < maxMessageBytes && len(request.Acts) < maxMessageOperations; l.unsent = l.unsent[1:] {
		if operation := l.pending[l.unsent[0]]; operation != nil {
			request.Acts = append(request.Acts, operation.message)
			size += len(operation.message)
		}
	}
	if len(l.unsent) > 0 {
		l.notify()
	}
	if abandoned := l.countAbandoned(); abandoned != streamState.abandoned {
		streamState.abandoned, request.Abandoned = abandoned, &abandoned
	}
	if l.draining.Err() != nil {
		request.Drain, streamState.hasSentDrain = !streamState.hasSentDrain, true
	} else if wanted := streamState.received + l.slots.Free(); wanted > streamState.credit {
		streamState.credit, request.Credit = wanted, wire.Int(wanted)
	}
	return request
}

// read dispatches a message from the server. An error means that the worker should open another stream.
func (l *Link) read(ctx context.Context, streamState *streamState, response *wire.WorkResponse, arrivedAt time.Time) (leave error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(response.Capabilities) > 0 {
		l.hasOrderedQueue = slices.Contains(response.Capabilities, wire.OrderedQueues)
	}
	// First, because a rejected heartbeat would cancel the handler without this reason.
	for _, lost := range response.Lost {
		if held := l.held[lost.Lease]; held != nil {
			held.exceed(lost.ExceededTimeLimit)
		}
	}
	for _, answer := range response.Answers {
		err := answer.Err()
		if code := wire.CodeOf(err); code == wire.Unavailable && answer.Reason != wire.DiskFull || code == wire.Unknown {
			leave = err
		} else if operation := l.pending[answer.ID]; operation != nil {
			delete(l.pending, answer.ID)
			operation.answer <- answer
		}
	}
	isLate := streamState.mayBeStale(response, arrivedAt, l.Claim.OverrideTimeout.Duration())
	l.take(ctx, response.Tasks, streamState.credit-streamState.received, arrivedAt, isLate)
	streamState.received += len(response.Tasks)
	for _, lost := range response.Lost {
		delete(l.abandoned, lost.Lease)
		if held := l.held[lost.Lease]; held != nil {
			held.revoke()
		}
	}
	if response.IsDrained {
		l.setDrained()
	}
	if response.IsLeaving {
		return errLeaving
	}
	return leave
}
