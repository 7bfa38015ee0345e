package corndogs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Version is that of this module.
const Version = wire.Version

// Config says where the server is, and how it is called. Each field may be left out.
type Config struct {
	// Addresses are the nodes, as HOST:PORT, or HOST with the port 5080. The default is the variable CORNDOGS_ADDRESS, which may name
	// several with commas, else this machine.
	Addresses []string

	// TokenFile holds the token for servers that ask for one, and is read again when it changes. The default is the variable
	// CORNDOGS_TOKEN_FILE.
	TokenFile string
	// Token is shown in place of that of a file.
	Token string

	// CAFile turns on TLS, and holds the only CAs that are trusted. The default is the variable CORNDOGS_TLS_CA.
	CAFile string
	// CertFile and KeyFile turn on TLS, and hold the client's certificate. They are read for each new connection.
	CertFile, KeyFile string
	// TLS turns on TLS, with any settings. An empty one trusts the system's CAs.
	TLS *tls.Config

	// RetryFor is how long a call is tried while no node answers, unless its context ends before: a minute by default. It must be shorter
	// than the time for which the server remembers calls, 10 minutes by default.
	RetryFor time.Duration
	// TryTimeout is how long one node has to answer: 5 seconds by default.
	TryTimeout time.Duration

	// IgnoreEnvironment lets none of the three variables count.
	IgnoreEnvironment bool

	// Logger is for the client and its workers. The default is [slog.Default].
	Logger *slog.Logger
	// Inject adds to the metadata of each task what its submitter's context knows, such as the "traceparent" of the current span.
	Inject func(ctx context.Context, metadata map[string]string)
}

// Client calls a cluster, or a single node. Any number of goroutines may share it, and a program needs only one.
//
// If a node doesn't answer, the call goes to the next one. All tries carry the same idempotency key, so none does it twice.
type Client struct {
	config Config
	// A client has one of both.
	nodes   *nodes.Nodes
	inPlace *inPlace
}

// Open makes a client of these nodes; without any, of those that CORNDOGS_ADDRESS names, else of this machine. It connects with the first
// call, so a program can start before its server.
func Open(addresses ...string) (*Client, error) {
	return OpenWith(Config{Addresses: addresses})
}

// OpenWith is [Open] with more settings.
func OpenWith(config Config) (*Client, error) {
	var err error
	addresses := cmp.Or(strings.Join(config.Addresses, ","), config.variable("CORNDOGS_ADDRESS"), "127.0.0.1")
	if config.Addresses, err = nodes.Addresses(addresses); err != nil {
		return nil, errorf(ErrInvalid, "%w", err)
	}
	if config.RetryFor < 0 || config.TryTimeout < 0 {
		return nil, errorf(ErrInvalid, "RetryFor and TryTimeout must not be negative")
	}
	client := &Client{config: config}
	options := nodes.Options{
		Addresses:  config.Addresses,
		Token:      config.Token,
		RetryFor:   cmp.Or(config.RetryFor, time.Minute),
		TryTimeout: cmp.Or(config.TryTimeout, 5*time.Second),
		Log:        client.log,
	}
	if config.Token == "" {
		options.TokenFile = cmp.Or(config.TokenFile, config.variable("CORNDOGS_TOKEN_FILE"))
	}
	if options.TLS, err = config.secure(); err != nil {
		return nil, named("TLS", err)
	}
	if client.nodes, err = nodes.New(options); err != nil {
		return nil, fmt.Errorf("corndogs: %w", err)
	}
	return client, nil
}

func (c Config) variable(name string) string {
	if c.IgnoreEnvironment {
		return ""
	}
	return os.Getenv(name)
}

// secure is nil without TLS.
func (c Config) secure() (*tls.Config, error) {
	if c.TLS == nil {
		c.CAFile = cmp.Or(c.CAFile, c.variable("CORNDOGS_TLS_CA"))
	}
	hasCertificate := c.CertFile != "" || c.KeyFile != ""
	if c.TLS == nil && c.CAFile == "" && !hasCertificate {
		return nil, nil
	}
	secure := cmp.Or(c.TLS.Clone(), &tls.Config{})
	if c.CAFile != "" {
		certificates, err := os.ReadFile(c.CAFile)
		if err != nil {
			return nil, err
		}
		if secure.RootCAs = x509.NewCertPool(); !secure.RootCAs.AppendCertsFromPEM(certificates) {
			return nil, fmt.Errorf("%s holds no certificate", c.CAFile)
		}
	}
	if hasCertificate {
		secure.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			certificate, err := tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
			return &certificate, err
		}
		if _, err := secure.GetClientCertificate(nil); err != nil {
			return nil, fmt.Errorf("CertFile and KeyFile: %w", err)
		}
	}
	return secure, nil
}

// Addresses are those of the nodes, as HOST:PORT.
func (c *Client) Addresses() []string {
	return slices.Clone(c.config.Addresses)
}

// Close closes the connections. Calls that wait end with [ErrClosed]; so do workers, which can't give their tasks back then.
func (c *Client) Close() error {
	if c.nodes != nil {
		c.nodes.Close()
	}
	return nil
}

func (c *Client) log() *slog.Logger {
	return cmp.Or(c.config.Logger, slog.Default())
}

// fields is a request that is made in one place only.
type fields map[string]any

func (c *Client) do(ctx context.Context, call nodes.Call) error {
	if c.inPlace != nil {
		return named(call.Method, c.inPlace.do(ctx, call))
	}
	return named(call.Method, c.nodes.Do(ctx, call))
}

// ask makes a call that changes nothing.
func (c *Client) ask(ctx context.Context, method string, request, answer any) error {
	return c.do(ctx, nodes.Call{Method: method, Request: request, Answer: answer})
}

// await makes a call whose request lets the server wait for waitMs.
func (c *Client) await(ctx context.Context, method string, request, answer any) error {
	return c.do(ctx, nodes.Call{Method: method, Request: request, Answer: answer, Wait: nodes.LongestWait})
}

const waitMs = wire.Int(nodes.LongestWait / time.Millisecond)

// change makes a call that must be done only once.
func (c *Client) change(ctx context.Context, method string, request, answer any) error {
	return c.do(ctx, nodes.Call{Method: method, Request: request, Answer: answer, Key: nodes.NewKey()})
}
