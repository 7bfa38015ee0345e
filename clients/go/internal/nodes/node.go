package nodes

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// An unresponsive connection is closed after the sum of these two, which is less than 15 seconds.
	pingAfter   = 8 * time.Second
	pingTimeout = 5 * time.Second
	// How long to use HTTP/1.1 before HTTP/2 is tried again.
	http1For = 5 * time.Minute
)

// node is one address. It is called over HTTP/2, unless an intermediary supports only HTTP/1.1.
type node struct {
	address      string
	base         string
	http1, http2 *http.Transport
	// The number of consecutive HTTP/2 failures on established connections.
	broken     atomic.Int32
	http1Until atomic.Pointer[time.Time]
	probing    sync.Mutex
	// The number of tries that their callers have ended since the last response.
	abandoned atomic.Int32
}

func newNode(address string, secure *tls.Config, dialer *dialer) *node {
	transport := func() *http.Transport {
		// Proxy is not set, because proxies in environment variables are meant for web traffic.
		return &http.Transport{
			Protocols:           new(http.Protocols),
			DialContext:         dialer.dial,
			TLSClientConfig:     secure.Clone(),
			TLSHandshakeTimeout: dialer.Timeout,
			DisableCompression:  true,
			IdleConnTimeout:     90 * time.Second,
			MaxIdleConnsPerHost: 100,
			HTTP2:               &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout},
		}
	}
	base := url.URL{Scheme: "http", Host: address}
	n := &node{address: address, http1: transport(), http2: transport()}
	n.http1.Protocols.SetHTTP1(true)
	if secure == nil {
		n.http2.Protocols.SetUnencryptedHTTP2(true)
	} else {
		base.Scheme = "https"
		n.http1.TLSClientConfig.NextProtos = []string{"http/1.1"}
		n.http2.Protocols.SetHTTP2(true)
		n.http2.TLSClientConfig.VerifyConnection = onlyHTTP2(secure.VerifyConnection)
	}
	n.base = base.String()
	return n
}

// onlyHTTP2 prevents net/http from falling back to HTTP/1.1 if the peer negotiates no protocol, because a stream would
// hang.
func onlyHTTP2(verify func(tls.ConnectionState) error) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		if state.NegotiatedProtocol != "h2" {
			return errors.New("the server does not support HTTP/2")
		}
		if verify != nil {
			return verify(state)
		}
		return nil
	}
}

func (n *node) lacksHTTP2() bool {
	until := n.http1Until.Load()
	return until != nil && time.Now().Before(*until)
}

// send makes a request, and waits for the response headers.
func (n *node) send(request *http.Request, isHTTP1 bool) (*http.Response, error) {
	if isHTTP1 {
		response, err := n.http1.RoundTrip(request)
		if err != nil {
			// The idle connections may be dead too, and nothing else would detect that.
			n.http1.CloseIdleConnections()
		}
		return response, err
	}
	response, err := n.http2.RoundTrip(request)
	var failed *net.OpError
	switch {
	case err == nil:
		n.broken.Store(0)
	case request.Context().Err() != nil, errors.As(err, &failed) && failed.Op == "dial":
	case n.broken.Add(1) > 1:
		n.probe(request)
	}
	return response, err
}

// probe checks whether only HTTP/1.1 works. Proxies reject HTTP/2 in too many ways to detect that from the error. It
// makes a read-only call, and treats any response as success.
func (n *node) probe(failed *http.Request) {
	if !n.probing.TryLock() {
		return
	}
	defer n.probing.Unlock()
	ctx, cancel := context.WithTimeout(failed.Context(), pingTimeout)
	defer cancel()
	answers := func(transport *http.Transport) bool {
		request, err := newRequest(ctx, n, "GetTaskStateCounts", strings.NewReader("{}"), "")
		if err != nil {
			return false
		}
		request.Header.Set("Content-Type", "application/json")
		request.Header["Authorization"] = failed.Header["Authorization"]
		response, err := transport.RoundTrip(request)
		if err == nil {
			response.Body.Close()
		}
		return err == nil
	}
	if answers(n.http1) && !answers(n.http2) && ctx.Err() == nil {
		until := time.Now().Add(http1For)
		n.http1Until.Store(&until)
	}
}

// dialer opens connections and can close all of them, whereas net/http closes only the idle ones.
type dialer struct {
	net.Dialer
	mu       sync.Mutex
	open     map[*connection]struct{}
	isClosed bool
}

type connection struct {
	net.Conn
	dialer *dialer
}

func (d *dialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	made, err := d.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isClosed {
		made.Close()
		return nil, ErrClosed
	}
	known := &connection{made, d}
	d.open[known] = struct{}{}
	return known, nil
}

func (d *dialer) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isClosed = true
	for known := range d.open {
		known.Conn.Close()
	}
}

func (c *connection) Close() error {
	c.dialer.mu.Lock()
	delete(c.dialer.open, c)
	c.dialer.mu.Unlock()
	return c.Conn.Close()
}
