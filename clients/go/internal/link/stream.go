package link

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// The acts of one message, unless a single one is longer.
const mostMessageBytes = 512 << 10

var errLeaving = errors.New("the node is leaving")

// account is what one stream has said and brought. The link's lock guards it.
type account struct {
	credit, brought int
	hasSaidDrain    bool
	// Its first tasks may have been claimed for the stream before it.
	followsAnother bool
}

// runStreams keeps a stream open, at another node if one fails. It returns nil if the context ends, or there are no streams.
//
// The session stays the same, so the server knows which tasks this worker has, and sends those again that never arrived. Acts without an
// answer are sent again, too: they name their attempt, so each is done once.
func (l *Link) runStreams(ctx context.Context) error {
	for tries, isFirst := 0, true; ctx.Err() == nil; tries, isFirst = tries+1, false {
		stream := l.nodes.Open(ctx)
		hasSpoken, err := l.serve(ctx, stream, &account{followsAnother: !isFirst})
		if hasSpoken {
			tries = 0
		}
		code := wire.CodeOf(err)
		if code == wire.InvalidArgument || code == wire.ResourceExhausted {
			// An act that the server won't read would end each stream. In a call, it is refused alone.
			l.mu.Lock()
			l.leaveToCalls()
			l.mu.Unlock()
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, nodes.ErrClosed):
			return err
		case code == wire.Unimplemented:
			if l.refusals.IsDue(string(code)) {
				l.nodes.Log().Info("there are no streams on this way: the worker goes on with calls", "reason", err)
			}
			return nil
		case code == wire.Unauthenticated && stream.HasOldToken():
		case code == wire.Unauthenticated, code == wire.InvalidArgument, code == wire.PermissionDenied:
			if err := l.refused(err); err != nil {
				return err
			}
		default:
			stream.Failed(err)
		}
		stream.Leave()
		l.nodes.Sleep(ctx, nodes.Pause(tries))
	}
	return nil
}

// serve serves one stream until it ends.
func (l *Link) serve(ctx context.Context, stream *nodes.Stream, account *account) (hasSpoken bool, err error) {
	hello := l.hello(account)
	written := make(chan struct{})
	go func() {
		defer close(written)
		l.write(stream, account, hello)
	}()
	for err == nil {
		var response wire.WorkResponse
		if err = stream.Receive(&response); err == nil {
			hasSpoken, l.wasServed = true, true
			err = l.read(ctx, account, &response)
		}
	}
	stream.Close()
	<-written
	return hasSpoken, err
}

// hello is the first message: what this worker has, and what it wants.
func (l *Link) hello(account *account) *wire.WorkRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unsent = slices.Sorted(maps.Keys(l.unanswered))
	request := l.news(account)
	request.Hello = &wire.Hello{Claim: l.claim, Held: slices.Collect(maps.Keys(l.held)), Session: l.session}
	return request
}

func (l *Link) write(stream *nodes.Stream, account *account, request *wire.WorkRequest) {
	defer l.isConnected.Store(false)
	for {
		saysSomething := request.Hello != nil || request.Credit > 0 || request.Drain || len(request.Acts) > 0
		if saysSomething && stream.Send(request) != nil {
			return
		}
		l.isConnected.Store(true)
		select {
		case <-stream.Done():
			return
		case <-l.wake:
		}
		l.mu.Lock()
		request = l.news(account)
		l.mu.Unlock()
	}
}

// news is what the stream has not said yet. It needs the lock.
func (l *Link) news(account *account) *wire.WorkRequest {
	request := &wire.WorkRequest{}
	for size := 0; len(l.unsent) > 0 && size < mostMessageBytes; l.unsent = l.unsent[1:] {
		if act := l.unanswered[l.unsent[0]]; act != nil {
			request.Acts = append(request.Acts, act.message)
			size += len(act.message)
		}
	}
	if len(l.unsent) > 0 {
		l.stir()
	}
	if l.draining.Err() != nil {
		request.Drain, account.hasSaidDrain = !account.hasSaidDrain, true
	} else if wanted := account.brought + l.free(); wanted > account.credit {
		account.credit, request.Credit = wanted, wire.Int(wanted)
	}
	return request
}

// read passes on what the server said. An error means that the worker should open another stream.
func (l *Link) read(ctx context.Context, account *account, response *wire.WorkResponse) (leave error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, answer := range response.Answers {
		err := answer.Err()
		if code := wire.CodeOf(err); code == wire.Unavailable || code == wire.Unknown {
			leave = err
		} else if act := l.unanswered[answer.ID]; act != nil {
			delete(l.unanswered, answer.ID)
			act.answer <- err
		}
	}
	l.take(ctx, response.Tasks, account.followsAnother && account.brought == 0)
	account.brought += len(response.Tasks)
	for _, lease := range response.Lost {
		if held := l.held[lease]; held != nil {
			held.cancel(ErrLost)
		}
	}
	if response.IsDrained {
		l.setDry()
	}
	if response.IsLeaving {
		return errLeaving
	}
	return leave
}
