package nodes

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// A healthy node sends a message every ten seconds.
const silence = 30 * time.Second

const streamType = "application/connect+json"

var errSilent = errors.New("the node stopped responding")

// Stream is a worker's stream to one node. One goroutine may send while another one receives.
type Stream struct {
	nodes    *Nodes
	at       int32
	token    string
	header   http.Header
	caller   context.Context
	ctx      context.Context
	cancel   context.CancelCauseFunc
	watchdog *time.Timer
	from     *io.PipeReader
	to       *io.PipeWriter
	body     io.Closer
	frames   *wire.Frames
}

// Open prepares a stream to the node that responded last. The first Receive connects, and Send blocks until then.
func (n *Nodes) Open(ctx context.Context, header http.Header) *Stream {
	s := &Stream{nodes: n, at: n.at.Load(), token: n.token.get(), header: header, caller: ctx}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	s.from, s.to = io.Pipe()
	s.watchdog = time.AfterFunc(silence/2, func() { s.cancel(errSilent) })
	stop := context.AfterFunc(n.open, func() { s.cancel(ErrClosed) })
	context.AfterFunc(s.ctx, func() {
		stop()
		// net/http doesn't check the context while it waits for more of the request body.
		s.to.CloseWithError(context.Cause(s.ctx))
	})
	return s
}

// Done returns a channel that is closed when the stream ends.
func (s *Stream) Done() <-chan struct{} {
	return s.ctx.Done()
}

// Send writes a message. If that fails, Receive returns the reason.
func (s *Stream) Send(request *wire.WorkRequest) error {
	message, err := json.Marshal(request)
	if err == nil {
		_, err = s.to.Write(wire.Frame(message))
	}
	return err
}

// Receive reads the next message. Its error has the code Unimplemented if streams can't reach this node.
func (s *Stream) Receive(response *wire.WorkResponse) error {
	err := s.connect()
	if err == nil {
		err = s.frames.Next(response)
	}
	switch {
	case err == nil:
		s.watchdog.Reset(silence)
		s.nodes.outage.recordRecovery(s.nodes.all[s.at].address)
	case s.nodes.open.Err() != nil:
		return ErrClosed
	case s.frames == nil && context.Cause(s.ctx) == errSilent && s.respondsToCalls():
		return wire.Errorf(wire.Unimplemented, "%s responds to calls, but not to a stream", s.nodes.all[s.at].address)
	case s.ctx.Err() != nil:
		return context.Cause(s.ctx)
	case errors.Is(err, io.EOF):
		return errors.New("the node closed the worker stream")
	}
	return err
}

// respondsToCalls distinguishes a node that is down from a proxy that buffers each request until it has ended.
func (s *Stream) respondsToCalls() bool {
	call := Call{Method: "GetTaskStateCounts", Answer: &struct{}{}}
	err := s.nodes.try(s.caller, s.nodes.all[s.at], call, []byte("{}"), s.token, s.nodes.TryTimeout)
	return !wire.CodeOf(err).IsRetryable()
}

func (s *Stream) connect() error {
	if s.frames != nil {
		return nil
	}
	to := s.nodes.all[s.at]
	if to.lacksHTTP2() {
		return wire.Errorf(wire.Unimplemented, "%s is reachable only over HTTP/1.1", to.address)
	}
	request, err := newRequest(s.ctx, to, "Work", s.from, s.token)
	if err != nil {
		return err
	}
	maps.Copy(request.Header, s.header)
	request.Header.Set("Content-Type", streamType)
	response, err := to.send(request, false)
	if err != nil {
		return err
	}
	s.body = response.Body
	if response.StatusCode != http.StatusOK {
		err := responseError(response)
		// A gateway may reject only streams, for example with 411 or 415.
		if err.Reason == wire.Gateway && err.Code == wire.InvalidArgument {
			err.Code = wire.Unimplemented
		}
		return err
	}
	if kind := response.Header.Get("Content-Type"); !strings.HasPrefix(kind, streamType) {
		return wire.Errorf(wire.Unimplemented, "%s responded to a stream with content type %q", to.address, kind)
	}
	s.watchdog.Reset(silence)
	s.frames = &wire.Frames{From: bufio.NewReader(response.Body)}
	return nil
}

// Close ends the stream. It must be called by the receiving goroutine.
func (s *Stream) Close() {
	s.watchdog.Stop()
	s.cancel(nil)
	if s.body != nil {
		s.body.Close()
	}
}

// HasOldToken reports whether the token has been replaced since the stream sent it.
func (s *Stream) HasOldToken() bool {
	return s.nodes.token.differs(s.token)
}

// Leave fails over to the next node.
func (s *Stream) Leave() {
	s.nodes.failOver(s.at)
}

// Failed records the end of the stream as a node's failure to respond.
func (s *Stream) Failed(why error) {
	s.nodes.outage.recordFailure(why)
}
