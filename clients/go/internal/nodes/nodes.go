// Package nodes implements retries and failover: it tries the nodes of a cluster in turn until one responds.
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
	"maps"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// LongestWait is the maximum long-poll duration of one request. HTTP/1.1 has no pings, so this plus the timeout of a
// try is how long it takes to detect a dead connection.
const LongestWait = 9 * time.Second

const (
	firstPause   = 20 * time.Millisecond
	maxAbandoned = 3
	lastPause    = time.Second
	// The maximum size that is read of an error response's body.
	maxErrorBodyBytes = 64 << 10
	// The longest Retry-After that is honored, so that a wrong header can't stop a worker for days.
	maxRetryAfter = 5 * time.Minute
)

// ErrClosed is returned by all calls after Close.
var ErrClosed = errors.New("the client is closed")

// Options holds the nodes' addresses and the connection settings.
type Options struct {
	Addresses            []string
	Token, TokenFile     string
	TLS                  *tls.Config
	RetryFor, TryTimeout time.Duration
	Log                  func() *slog.Logger
	WarnOnce             func(warnings ...string)
}

// Nodes sends each call to the node that responded last, and fails over to the others in turn.
type Nodes struct {
	Options
	all     []*node
	at      atomic.Int32
	token   token
	outage  outage
	dialer  dialer
	submits submitQueue
	open    context.Context
	close   context.CancelFunc
}

// New doesn't connect yet. It reports an unreadable token immediately, not at some later call.
func New(options Options) (*Nodes, error) {
	n := &Nodes{
		Options: options,
		token:   token{file: options.TokenFile, shown: options.Token, log: options.Log},
		outage:  outage{addresses: strings.Join(options.Addresses, ","), log: options.Log},
	}
	if !isToken(options.Token) {
		return nil, errors.New("the token contains invalid characters, such as a newline")
	}
	if err := n.token.read(); err != nil {
		return nil, fmt.Errorf("cannot read the token: %w", err)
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

// Call is a request, and the destination of its response.
type Call struct {
	// Method is prefixed with the name of its service, unless that is CorndogsService.
	Method          string
	Request, Answer any
	// Key is the idempotency key of all tries. Every write needs one.
	Key string
	// Wait is the request's long-poll duration.
	Wait time.Duration
	// RetryFor overrides Options.RetryFor if it is longer.
	RetryFor time.Duration
	// Header holds additional request headers.
	Header http.Header
}

// NewKey generates an idempotency key. It begins with the time, since the server stores ascending keys more cheaply.
func NewKey() string {
	return fmt.Sprintf("%012x%s", time.Now().UnixMilli(), cryptorand.Text())
}

// Do retries a call until a node responds.
func (n *Nodes) Do(ctx context.Context, call Call) error {
	_, err := n.Count(ctx, call)
	return err
}

// Count is like Do, and also returns the number of tries.
func (n *Nodes) Count(ctx context.Context, call Call) (int, error) {
	body, err := json.Marshal(call.Request)
	if err != nil {
		return 0, err
	}
	return n.retry(ctx, call, body, time.Now(), nil)
}

// tried is the outcome of one try.
type tried struct {
	at    int32
	token string
	err   error
}

// tryTimeout keeps one node from using up the whole retry period.
func (n *Nodes) tryTimeout(patience time.Duration) time.Duration {
	return min(n.TryTimeout, patience/3)
}

// retry makes the tries of a call. If first is not nil, the first of them has already been made.
func (n *Nodes) retry(ctx context.Context, call Call, body []byte, began time.Time, first *tried) (int, error) {
	patience := max(n.RetryFor, call.RetryFor)
	end := began.Add(patience + call.Wait)
	tryFor := n.tryTimeout(patience) + call.Wait
	var last error
	for tries := 1; ; tries++ {
		if err := n.ended(ctx, last); err != nil {
			return tries - 1, err
		}
		try := first
		if tries > 1 || first == nil {
			try = &tried{at: n.at.Load(), token: n.token.get()}
			try.err = n.try(ctx, n.all[try.at], call, body, try.token, min(tryFor, time.Until(end)))
		}
		at, shown, err := try.at, try.token, try.err
		code := wire.CodeOf(err)
		switch {
		case code == wire.Unauthenticated && n.token.differs(shown) && time.Now().Before(end):
			continue
		case !code.IsRetryable():
			n.outage.recordRecovery(n.all[at].address)
			return tries, err
		case ctx.Err() != nil || n.open.Err() != nil:
			n.failOverIfHung(ctx, at, call)
			return tries, n.ended(ctx, last)
		}
		message := fmt.Sprintf("no response to try %d, at %s: %v", tries, n.all[at].address, err)
		last = &wire.Error{Code: wire.Unavailable, Message: message, Reason: wire.ReasonOf(err), RetryAfter: wire.RetryAfter(err)}
		n.failOver(at)
		n.outage.recordFailure(err)
		pause := Backoff(tries-1) + wire.RetryAfter(err)
		if time.Until(end) <= pause {
			return tries, last
		}
		n.Sleep(ctx, pause)
	}
}

// failOverIfHung handles callers whose deadlines are shorter than a try, which would otherwise never leave a hung node.
// A cancellation or an unfinished long poll is also normal on a healthy node, so it takes several without a response.
func (n *Nodes) failOverIfHung(ctx context.Context, at int32, call Call) {
	if n.all[at].abandoned.Add(1)%maxAbandoned == 0 || call.Wait == 0 && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		n.failOver(at)
	}
}

// ended returns the reason why a call can't continue, together with the last failure.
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
	maps.Copy(request.Header, call.Header)
	if call.Key != "" {
		request.Header.Set("Idempotency-Key", call.Key)
	}
	response, err := to.send(request, to.lacksHTTP2())
	if err != nil {
		return wire.Errorf(wire.Unavailable, "%v", err)
	}
	defer response.Body.Close()
	to.abandoned.Store(0)
	if response.StatusCode != http.StatusOK {
		return responseError(response)
	}
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		return wire.Errorf(wire.Unavailable, "%v", err)
	}
	if err := json.Unmarshal(answer, call.Answer); err != nil {
		return wire.Errorf(wire.Internal, "the response from %s is not a Corndogs response: %v", to.address, err)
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

func responseError(response *http.Response) *wire.Error {
	// The status is sufficient if the body is truncated.
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxErrorBodyBytes))
	err := wire.ResponseError(response.StatusCode, response.Header.Get("Location"), body)
	err.RetryAfter = parseRetryAfter(response.Header.Get("Retry-After"))
	return err
}

// parseRetryAfter reads seconds or a date. It returns 0 for anything else.
func parseRetryAfter(header string) (delay time.Duration) {
	if seconds, err := strconv.ParseUint(header, 10, 63); err == nil {
		delay = wire.Int(seconds).Duration()
	} else if date, err := http.ParseTime(header); err == nil {
		delay = time.Until(date)
	}
	return min(max(delay, 0), maxRetryAfter)
}

// failOver switches to the next node, unless another call already has.
func (n *Nodes) failOver(at int32) {
	n.at.CompareAndSwap(at, (at+1)%int32(len(n.all)))
}

// Backoff returns the delay after this many tries: exponential backoff with full jitter.
func Backoff(tries int) time.Duration {
	return rand.N(min(lastPause, firstPause<<min(tries, 10)))
}

// Sleep waits for the duration, or until the context ends or the client is closed.
func (n *Nodes) Sleep(ctx context.Context, span time.Duration) {
	select {
	case <-time.After(span):
	case <-ctx.Done():
	case <-n.open.Done():
	}
}

// Closed returns a channel that Close closes.
func (n *Nodes) Closed() <-chan struct{} {
	return n.open.Done()
}
