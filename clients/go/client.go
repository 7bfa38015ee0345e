package corndogs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Version is the version of this module.
const Version = wire.Version

// Config holds the server's addresses and the connection settings. All fields are optional.
type Config struct {
	// Addresses lists the nodes as HOST:PORT, HOST for port 5080, or URLs; https enables TLS. The default is the
	// environment variable CORNDOGS_ADDRESS, which may be a comma-separated list, or else localhost.
	Addresses []string

	// TokenFile is a file that contains the token for servers that require authentication. It is reloaded when it
	// changes. The default is the environment variable CORNDOGS_TOKEN_FILE.
	TokenFile string
	// Token is a fixed token, which takes precedence over TokenFile.
	Token string

	// CAFile enables TLS, and contains the only CAs that are trusted. The default is the environment variable
	// CORNDOGS_TLS_CA.
	CAFile string
	// CertFile and KeyFile enable TLS, and contain the client certificate. They are read for each new connection.
	CertFile, KeyFile string
	// TLS enables TLS with custom settings. An empty configuration trusts the system's CAs.
	TLS *tls.Config

	// RetryFor is how long a call is retried while no node responds, unless its context ends first. The default is one
	// minute. It must be shorter than the time for which the server keeps idempotency keys, 10 minutes by default.
	RetryFor time.Duration
	// TryTimeout is the timeout of one try on one node. The default is 5 seconds.
	TryTimeout time.Duration

	// IgnoreEnvironment disables the three environment variables above.
	IgnoreEnvironment bool

	// Logger is used by the client and its workers. The default is [slog.Default].
	Logger *slog.Logger
	// Inject adds values from the submitter's context to each task's metadata, such as the "traceparent" of the current
	// span.
	Inject func(ctx context.Context, metadata map[string]string)
}

// Client calls a cluster or a single node. It is safe for concurrent use, and a program needs only one.
//
// If a node doesn't respond, the call is retried on the next one. All tries carry the same idempotency key, so a retry
// never applies a write twice.
type Client struct {
	config Config
	// Exactly one of these two is set.
	nodes   *nodes.Nodes
	inPlace *inPlace

	warned     *warnings
	collisions *collisions
}

// Open creates a client for the given nodes. Without addresses, it uses CORNDOGS_ADDRESS, or else localhost. The client
// connects on the first call, so a program can start before its server.
func Open(addresses ...string) (*Client, error) {
	return OpenWith(Config{Addresses: addresses})
}

// OpenWith is [Open] with more settings.
func OpenWith(config Config) (*Client, error) {
	var err error
	var isSecure bool
	addresses := cmp.Or(strings.Join(config.Addresses, ","), config.variable("CORNDOGS_ADDRESS"), "127.0.0.1")
	if config.Addresses, isSecure, err = nodes.Addresses(addresses); err != nil {
		return nil, errorf(ErrInvalid, "%w", err)
	}
	if config.RetryFor < 0 || config.TryTimeout < 0 {
		return nil, errorf(ErrInvalid, "RetryFor and TryTimeout must not be negative")
	}
	client := &Client{config: config, warned: &warnings{}, collisions: &collisions{}}
	options := nodes.Options{
		Addresses:  config.Addresses,
		Token:      config.Token,
		RetryFor:   cmp.Or(config.RetryFor, time.Minute),
		TryTimeout: cmp.Or(config.TryTimeout, 5*time.Second),
		Log:        client.log,
		WarnOnce:   client.warnOnce,
	}
	if config.Token == "" {
		options.TokenFile = cmp.Or(config.TokenFile, config.variable("CORNDOGS_TOKEN_FILE"))
	}
	if options.TLS, err = config.secure(isSecure); err != nil {
		return nil, callError("TLS", err)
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

// secure builds the TLS configuration, which is nil if TLS is disabled.
func (c Config) secure(isRequired bool) (*tls.Config, error) {
	if c.TLS == nil {
		c.CAFile = cmp.Or(c.CAFile, c.variable("CORNDOGS_TLS_CA"))
	}
	hasCertificate := c.CertFile != "" || c.KeyFile != ""
	if c.TLS == nil && c.CAFile == "" && !hasCertificate && !isRequired {
		return nil, nil
	}
	secure := cmp.Or(c.TLS.Clone(), &tls.Config{})
	if c.CAFile != "" {
		certificates, err := os.ReadFile(c.CAFile)
		if err != nil {
			return nil, err
		}
		if secure.RootCAs = x509.NewCertPool(); !secure.RootCAs.AppendCertsFromPEM(certificates) {
			return nil, fmt.Errorf("%s contains no certificate", c.CAFile)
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

// Addresses returns the nodes' addresses, as HOST:PORT.
func (c *Client) Addresses() []string {
	return slices.Clone(c.config.Addresses)
}

// Close closes the connections. Pending calls fail with [ErrClosed]. So do workers, which then can't release their
// tasks.
func (c *Client) Close() error {
	if c.nodes != nil {
		c.nodes.Close()
	}
	return nil
}

func (c *Client) log() *slog.Logger {
	return cmp.Or(c.config.Logger, slog.Default())
}

// fields is an untyped request, for requests that are built in only one place.
type fields map[string]any

func (c *Client) do(ctx context.Context, call nodes.Call) error {
	if request, ok := call.Request.(fields); ok {
		if path, why := findLoss(reflect.ValueOf(request)); why != "" {
			return errorf(ErrInvalid, "%s%s %s", call.Method, path, why)
		}
	}
	if c.inPlace != nil {
		return callError(call.Method, c.inPlace.do(ctx, call))
	}
	return callError(call.Method, c.nodes.Do(ctx, call))
}

// query makes a read-only call.
func (c *Client) query(ctx context.Context, method string, request, answer any) error {
	return c.do(ctx, nodes.Call{Method: method, Request: request, Answer: answer})
}

// await makes a long-polling call, whose request lets the server wait for waitMs.
func (c *Client) await(ctx context.Context, method string, request, answer any) error {
	return c.do(ctx, nodes.Call{Method: method, Request: request, Answer: answer, Wait: nodes.LongestWait})
}

const waitMs = wire.Int(nodes.LongestWait / time.Millisecond)

// change makes a call that must take effect only once.
func (c *Client) change(ctx context.Context, method string, request, answer any) error {
	return c.do(ctx, nodes.Call{Method: method, Request: request, Answer: answer, Key: nodes.NewKey()})
}
