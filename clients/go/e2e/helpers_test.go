package e2e

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

// Generous, since the machine may be busy.
const patience = 2 * time.Minute

type number struct {
	N int64 `json:"n"`
}

var (
	note   = corndogs.NewTask[number]("note")
	double = corndogs.NewFunc[number, int64]("double")
	sum    = corndogs.NewFunc[corndogs.None, int64]("sum")
)

func arithmetic(worker *corndogs.Worker) {
	double.Handle(worker, func(_ context.Context, in number) (int64, error) {
		if in.N < 0 {
			return 0, corndogs.Dead(errNegative)
		}
		return 2 * in.N, nil
	})
	sum.Handle(worker, func(ctx context.Context, _ corndogs.None) (total int64, err error) {
		parts, err := corndogs.PartOutcomes[int64](ctx)
		for _, part := range parts {
			if errors.Is(part.Err, corndogs.ErrTaskFailed) {
				total += 1000
			}
			total += part.Result
		}
		return total, err
	})
}

var errNegative = errors.New("it is negative")

// begin lets a test run beside the others, and gives a context that ends if it hangs.
func begin(t *testing.T) context.Context {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// must is for calls whose failure is not what a test is about: must(client.Get(ctx, uuid))(t).
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		is(t, err, nil)
		return value
	}
}

func is(t *testing.T, err, kind error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got the error %v, want %v", err, kind)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Fatalf("%q lacks %q", text, part)
		}
	}
}

func errorOf[T any](_ T, err error) error {
	return err
}

func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}

func receive[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(patience):
		t.Fatal("nothing came")
	}
	return value
}

// failedOnce waits for a task's first failure.
func failedOnce(t *testing.T, client *corndogs.Client, uuid string) (task corndogs.TaskInfo) {
	t.Helper()
	until(t, "a failure", func() bool {
		task = must(client.Get(t.Context(), uuid))(t)
		return task.LastError != "" && task.State != corndogs.StateWorking
	})
	return task
}

func open(t *testing.T, config corndogs.Config, addresses ...string) *corndogs.Client {
	t.Helper()
	config.Addresses, config.IgnoreEnvironment = addresses, true
	if config.Logger == nil {
		config.Logger = corndogstest.Logger(t)
	}
	client := must(corndogs.OpenWith(config))(t)
	t.Cleanup(func() { client.Close() })
	return client
}

// workOnNotes runs a worker with this handler until the test ends.
func workOnNotes(t *testing.T, client *corndogs.Client, handler func(context.Context, number) error, options ...corndogs.WorkerOption) {
	corndogstest.Work(t, client, func(worker *corndogs.Worker) { note.Handle(worker, handler) }, options...)
}

// start runs a worker, and gives a function that stops it and returns its error.
func start(t *testing.T, worker *corndogs.Worker) (stop func() error) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	return func() error {
		cancel()
		return receive(t, ended)
	}
}

// logged is a log that a test can read.
type logged struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logged) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *logged) has(part string) bool {
	return l.count(part) > 0
}

func (l *logged) count(part string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), part)
}

func (l *logged) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, nil))
}

// passTo passes calls on to a server, by HTTP/1.1.
func passTo(t *testing.T, address string) http.Handler {
	// Rewrite adds no forwarding header, which a server without an access file would reject.
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: address}) }}
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	proxy.Transport, proxy.ErrorLog = transport, slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	return proxy
}

// serve starts a server of the test's own, which speaks both HTTPs, and gives its address.
func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}
