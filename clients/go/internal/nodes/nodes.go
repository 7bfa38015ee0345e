// Package nodes calls the nodes of a cluster, one after another until one answers.
package nodes

import (
	"bytes"
	"context"
	cryptorand "crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// LongestWait is how long one request may let the server wait. HTTP/1.1 has no pings: with the time for a try, this is how long it
// takes to notice a silent link there.
const LongestWait = 9 * time.Second

const (
	firstPause = 20 * time.Millisecond
	lastPause  = time.Second
	// Of a refusal's body.
	mostRefusalBytes = 64 << 10
)

// ErrClosed ends all calls after Close.
var ErrClosed = errors.New("the client is closed")

// Options say where the nodes are, and how they are called.
type Options struct {
	Addresses            []string
	Token, TokenFile     string
	TLS                  *tls.Config
	RetryFor, TryTimeout time.Duration
	Log                  func() *slog.Logger
}

// Nodes sends each call to the node that answered last, and to the others in turn if that fails.
type Nodes struct {
	Options
	all    []*node
	at     atomic.Int32
	token  token
	outage outage
	dialer dialer
	open   context.Context
	close  context.CancelFunc
}

// New connects to nothing yet. A token that can't be read is an error now, not at some later call.
func New(options Options) (*Nodes, error) {
	n := &Nodes{
		Options: options,
		token:   token{file: options.TokenFile, shown: options.Token, log: options.Log},
		outage:  outage{addresses: strings.Join(options.Addresses, ","), log: options.Log},
	}
	if !isToken(options.Token) {
		return nil, errors.New("the token has characters that none has, such as the end of a line")
	}
	if err := n.token.read(); err != nil {
		return nil, fmt.Errorf("the token can't be read: %w", err)
	}
	n.dialer.Timeout, n.dialer.open = options.TryTimeout, map[*connection]struct{}{}
	for _, at := range rand.Perm(len(options.Addresses)) {
		n.all = append(n.all, newNode(options.Addresses[at], options.TLS, &n.dialer))
	}
	n.open, n.close = context.WithCancel(context.Background())
	return n, nil
}

// Close ends all calls, streams and connections.
func (n *Nodes) Close() {
	n.close()
	n.dialer.close()
}

// Call is a request, and the place for its answer.
type Call struct {
	// Method has the name of its service before it, unless that is CorndogsService.
	Method          string
	Request, Answer any
	// Key is the idempotency key of all tries. Each call that changes something needs one.
	Key string
	// Wait is how long the request lets the server wait.
	Wait time.Duration
	// RetryFor counts in place of that of the Options, if it is longer.
	RetryFor time.Duration
}

// NewKey makes an idempotency key.
func NewKey() string {
	return cryptorand.Text()
}

// Do makes a call until a node answers.
func (n *Nodes) Do(ctx context.Context, call Call) error {
	_, err := n.Count(ctx, call)
	return err
}

// Count is Do, and says how many tries it took.
func (n *Nodes) Count(ctx context.Context, call Call) (int, error) {
	body, err := json.Marshal(call.Request)
	if err != nil {
		return 0, err
	}
	patience := max(n.RetryFor, call.RetryFor)
	end := time.Now().Add(patience + call.Wait)
	// One node must not use up the time for all.
	tryFor := min(n.TryTimeout, patience/3) + call.Wait
	var last error
	for tries := 1; ; tries++ {
		if err := n.ended(ctx, last); err != nil {
			return tries - 1, err
		}
		at, shown := n.at.Load(), n.token.get()
		err := n.try(ctx, n.all[at], call, body, shown, min(tryFor, time.Until(end)))
		code := wire.CodeOf(err)
		switch {
		case code == wire.Unauthenticated && n.token.differs(shown) && time.Now().Before(end):
			continue
		case !code.Passes():
			n.outage.ends(n.all[at].address)
			return tries, err
		case ctx.Err() != nil || n.open.Err() != nil:
			n.leaveIfHung(ctx, at, call)
			return tries, n.ended(ctx, last)
		}
		last = wire.Errorf(wire.Unavailable, "no answer to try %d, at %s: %v", tries, n.all[at].address, err)
		n.leave(at)
		n.outage.goesOn(err)
		pause := Pause(tries - 1)
		if time.Until(end) <= pause {
			return tries, last
		}
		n.Sleep(ctx, pause)
	}
}

// leaveIfHung is for callers whose deadlines are shorter than a try: they would stay with a hung node for ever.
func (n *Nodes) leaveIfHung(ctx context.Context, at int32, call Call) {
	if call.Wait == 0 && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		n.leave(at)
	}
}

// ended says why a call can't go on, together with the last failure.
func (n *Nodes) ended(ctx context.Context, last error) error {
	switch {
	case n.open.Err() != nil:
		return ErrClosed
	case ctx.Err() != nil && last != nil:
		return fmt.Errorf("%w: %w", ctx.Err(), last)
	}
	return ctx.Err()
}

func (n *Nodes) try(ctx context.Context, to *node, call Call, body []byte, token string, within time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	defer context.AfterFunc(n.open, cancel)()
	request, err := newRequest(ctx, to, call.Method, bytes.NewReader(body), token)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Connect-Timeout-Ms", strconv.FormatInt(max(within.Milliseconds(), 1), 10))
	if call.Key != "" {
		request.Header.Set("Idempotency-Key", call.Key)
	}
	response, err := to.send(request, to.lacksHTTP2())
	if err != nil {
		return wire.Errorf(wire.Unavailable, "%v", err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return refusal(response)
	}
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		return wire.Errorf(wire.Unavailable, "%v", err)
	}
	if err := json.Unmarshal(answer, call.Answer); err != nil {
		return wire.Errorf(wire.Internal, "the answer of %s is not one of Corndogs: %v", to.address, err)
	}
	return nil
}

func newRequest(ctx context.Context, to *node, method string, body io.Reader, token string) (*http.Request, error) {
	if !strings.Contains(method, "/") {
		method = "CorndogsService/" + method
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, to.base+"/corndogs.v1alpha1."+method, body)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Connect-Protocol-Version", "1")
	request.Header.Set("User-Agent", "corndogs-go/"+wire.Version)
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	return request, nil
}

func refusal(response *http.Response) error {
	// The status says enough if the body is cut short.
	body, _ := io.ReadAll(io.LimitReader(response.Body, mostRefusalBytes))
	return wire.Refusal(response.StatusCode, body)
}

// leave goes on to the next node, unless another call has done so.
func (n *Nodes) leave(at int32) {
	n.at.CompareAndSwap(at, (at+1)%int32(len(n.all)))
}

// Pause is how long to wait after so many tries: a random part of a span that doubles.
func Pause(tries int) time.Duration {
	return rand.N(min(lastPause, firstPause<<min(tries, 10)))
}

// Sleep waits, unless the context ends or the client is closed before.
func (n *Nodes) Sleep(ctx context.Context, span time.Duration) {
	select {
	case <-time.After(span):
	case <-ctx.Done():
	case <-n.open.Done():
	}
}

// Closed is done after Close.
func (n *Nodes) Closed() <-chan struct{} {
	return n.open.Done()
}
