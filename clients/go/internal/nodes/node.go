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
	// A link that goes silent is left after both, which is within 15 seconds.
	pingAfter   = 8 * time.Second
	pingTimeout = 5 * time.Second
	// How long to stay with HTTP/1.1 before HTTP/2 is tried again.
	http1For = 5 * time.Minute
)

// node is one address. It is spoken to by HTTP/2, unless something on the way knows only HTTP/1.1.
type node struct {
	address      string
	base         string
	http1, http2 *http.Transport
	// How often HTTP/2 has failed in a row on connections that were accepted.
	broken     atomic.Int32
	http1Until atomic.Pointer[time.Time]
	probing    sync.Mutex
}

func newNode(address string, secure *tls.Config, dialer *dialer) *node {
	transport := func() *http.Transport {
		// It has no Proxy: those of the environment are for the web.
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

// onlyHTTP2 keeps net/http from going on with HTTP/1.1 where the other side names no protocol: a stream would hang there.
func onlyHTTP2(verify func(tls.ConnectionState) error) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		if state.NegotiatedProtocol != "h2" {
			return errors.New("the other side doesn't speak HTTP/2")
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

// send makes a request, and waits for the headers of its answer.
func (n *node) send(request *http.Request, isHTTP1 bool) (*http.Response, error) {
	if isHTTP1 {
		response, err := n.http1.RoundTrip(request)
		if err != nil {
			// Nothing else would show that they have gone silent, too.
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

// probe finds out whether only HTTP/1.1 gets through. Proxies refuse HTTP/2 in too many ways to tell it by the error. Any answer
// counts, to a call that changes nothing.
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

// dialer makes connections, and can close all of them: net/http closes only the idle ones.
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
