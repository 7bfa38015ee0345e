package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

func TestAddresses(t *testing.T) {
	t.Parallel()
	client := open(t, corndogs.Config{}, "a, b:7", "::1", "[::1]", "[::1]:7", "10.0.0.1")
	equal(t, client.Addresses(), []string{"a:5080", "b:7", "[::1]:5080", "[::1]:5080", "[::1]:7", "10.0.0.1:5080"})
	equal(t, open(t, corndogs.Config{}, "https://a/", "https://[::1]:7").Addresses(), []string{"a:443", "[::1]:7"})
	for _, wrong := range []string{"ftp://a", "http://a/b", "http://a,https://b", "5080", ":5080", "a:0", "a:70000", "a:b", "a,,b", "a b", "a/b", "me@a"} {
		is(t, errorOf(corndogs.Open(wrong)), corndogs.ErrInvalid)
	}
}

func TestBehindAProxyWithoutHTTP2(t *testing.T) {
	for _, isSecure := range []bool{false, true} {
		t.Run(map[bool]string{false: "plain", true: "TLS"}[isSecure], func(t *testing.T) {
			ctx, log, pass := begin(t), &logged{}, passTo(t, corndogstest.Start(t))
			proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == "PRI" {
					http.Error(w, "what?", http.StatusBadRequest)
					return
				}
				pass.ServeHTTP(w, r)
			}))
			proxy.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
			t.Cleanup(proxy.Close)
			config := corndogs.Config{Logger: log.logger()}
			if isSecure {
				proxy.StartTLS()
				config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
				config.TLS.RootCAs.AddCert(proxy.Certificate())
			} else {
				proxy.Start()
			}
			corndogstest.Work(t, open(t, config, proxy.Listener.Addr().String()), arithmetic)
			client := open(t, config, proxy.Listener.Addr().String())
			join := must(client.Gather(ctx, sum.With(corndogs.None{}), double.With(number{1}), double.With(number{2})))(t)
			equal(t, must(sum.Result(ctx, client, join.UUID))(t), 6)
			equal(t, log.has("falling back to polling"), true)
		})
	}
}

func TestBehindAProxyThatWaitsForTheEndOfEachRequest(t *testing.T) {
	ctx, log, pass := begin(t), &logged{}, passTo(t, corndogstest.Start(t))
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			r.Body = io.NopCloser(strings.NewReader(string(body)))
			pass.ServeHTTP(w, r)
		}
	}))
	proxy.EnableHTTP2 = true
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	config := corndogs.Config{Logger: log.logger(), TLS: &tls.Config{RootCAs: x509.NewCertPool()}}
	config.TLS.RootCAs.AddCert(proxy.Certificate())
	client := open(t, config, proxy.Listener.Addr().String())
	corndogstest.Work(t, client, arithmetic)
	equal(t, must(must(double.Submit(ctx, client, number{2}))(t).Result(ctx))(t), 4)
	equal(t, log.has("falling back to polling"), true)
}

func TestAPeriodWithoutAUnitIsRefused(t *testing.T) {
	t.Parallel()
	err := open(t, corndogs.Config{}, "127.0.0.1:1").SetLimit(t.Context(), corndogs.Limit{Name: "calls", Amount: 30, Per: 60})
	is(t, err, corndogs.ErrInvalid)
}

func TestAProxysErrorsAreRetriedWithTheSameKey(t *testing.T) {
	ctx, pass := begin(t), passTo(t, corndogstest.Start(t))
	var tries atomic.Int32
	client := open(t, corndogs.Config{}, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if tries.Add(1) > 2 {
			pass.ServeHTTP(w, r)
			return
		}
		pass.ServeHTTP(httptest.NewRecorder(), r)
		http.Error(w, "<html>bad gateway</html>", http.StatusBadGateway)
	}))
	must(note.Submit(ctx, client, number{}))(t)
	equal(t, len(corndogstest.Tasks(t, client, corndogs.Filter{})), 1)
}

func TestWithoutAServerCallsSayWhatHappened(t *testing.T) {
	ctx := begin(t)
	var tries atomic.Int32
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	address := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		if tries.Add(1) == 2 {
			cancel()
		}
		http.Error(w, "no upstream", http.StatusServiceUnavailable)
	})
	err := errorOf(note.Submit(waiting, open(t, corndogs.Config{}, address), number{}))
	is(t, err, context.Canceled)
	is(t, err, corndogs.ErrUnavailable)
	contains(t, err.Error(), address, "no upstream")
	is(t, errorOf(note.Submit(ctx, open(t, corndogs.Config{RetryFor: 100 * time.Millisecond}, address), number{})), corndogs.ErrUnavailable)
}

func TestAnotherKindOfServerIsNoSuccess(t *testing.T) {
	ctx := begin(t)
	for _, answer := range []string{"<html>welcome</html>", "{}", `{"tasks": [null]}`} {
		client := open(t, corndogs.Config{}, serve(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, answer) }))
		contains(t, errorOf(note.Submit(ctx, client, number{})).Error(), "Corndogs")
		contains(t, errorOf(client.SubmitMany(ctx, note.With(number{}))).Error(), "Corndogs")
	}
}

func TestCallersThatCancelLeaveAHungNode(t *testing.T) {
	ctx, pass := begin(t), passTo(t, corndogstest.Start(t))
	var first atomic.Pointer[string]
	node := func(w http.ResponseWriter, r *http.Request) {
		if first.CompareAndSwap(nil, &r.Host); *first.Load() == r.Host {
			<-r.Context().Done()
			return
		}
		pass.ServeHTTP(w, r)
	}
	client := open(t, corndogs.Config{}, serve(t, node), serve(t, node))
	until(t, "the other node", func() bool {
		short, cancel := context.WithCancel(ctx)
		time.AfterFunc(time.Second, cancel)
		return errorOf(note.Submit(short, client, number{})) == nil
	})
}

func TestAWorkerStopsThoughItsServerHangs(t *testing.T) {
	for _, hasStreams := range []bool{true, false} {
		t.Run(map[bool]string{true: "stream", false: "calls"}[hasStreams], func(t *testing.T) {
			t.Parallel()
			var hangs atomic.Bool
			client := open(t, corndogs.Config{}, serve(t, func(w http.ResponseWriter, r *http.Request) {
				if strings.HasSuffix(r.URL.Path, "/Work") && !hasStreams {
					http.Error(w, `{"code": "unimplemented"}`, http.StatusNotImplemented)
					return
				}
				hangs.Store(true)
				<-r.Context().Done()
			}))
			stop := start(t, newWorker(client, nothing, corndogs.Grace(time.Hour)))
			until(t, "the worker", hangs.Load)
			is(t, stop(), nil)
		})
	}
}

func TestAWorkerThatStopsWaitsForTasksOfASlowServer(t *testing.T) {
	t.Parallel()
	const task = `{"tasks": [{"uuid": "u", "attempt": "1", "currentState": "submitted-working", "autoTargetState": "submitted"}], "isDrained": true}`
	acts := make(chan string, 2)
	client := open(t, corndogs.Config{}, serve(t, func(w http.ResponseWriter, r *http.Request) {
		say := func(message string) {
			w.Write(wire.Frame([]byte(message)))
			w.(http.Flusher).Flush()
		}
		w.Header().Set("Content-Type", "application/connect+json")
		say(`{"tasks": [{"uuid": "first", "attempt": "1"}]}`)
		for frames := (wire.Frames{From: r.Body}); ; {
			var request wire.WorkRequest
			if frames.Next(&request) != nil {
				return
			}
			for _, act := range request.Acts {
				var said struct {
					ID                string
					Complete, Release json.RawMessage
				}
				json.Unmarshal(act, &said)
				say(`{"answers": [{"id": "` + said.ID + `"}]}`)
				if said.Complete != nil || said.Release != nil {
					acts <- string(act)
				}
			}
			if request.Drain {
				time.Sleep(time.Second)
				say(task)
			}
		}
	}))
	stop := start(t, newWorker(client, nothing, corndogs.Grace(time.Hour)))
	contains(t, receive(t, acts), `"complete"`)
	is(t, stop(), nil)
	contains(t, receive(t, acts), `"release"`, `"uuid":"u"`)
}

func TestAnHTTPSAddressNeverSendsPlainText(t *testing.T) {
	ctx := begin(t)
	address := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("got a request without TLS") })
	is(t, errorOf(note.Submit(ctx, open(t, corndogs.Config{RetryFor: time.Second}, "https://"+address), number{})), corndogs.ErrUnavailable)
}
