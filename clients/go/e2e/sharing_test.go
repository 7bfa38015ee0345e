package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

type letter struct {
	Text string `json:"text"`
}

var post = corndogs.NewTask[letter]("post")

// submitConcurrently checks that each submit returns its own payload.
func submitConcurrently(ctx context.Context, t *testing.T, client *corndogs.Client, texts []string) {
	var all sync.WaitGroup
	defer all.Wait()
	for _, text := range texts {
		all.Add(1)
		go func() {
			defer all.Done()
			task, err := post.Submit(ctx, client, letter{text})
			if err != nil || string(task.Payload) != fmt.Sprintf(`{"text":"%s"}`, text) {
				t.Errorf("%.20s: got %.40s and the error %v", text, task.Payload, err)
			}
		}()
	}
}

func TestSharedMessagesStaySmallAndReturnEachPayload(t *testing.T) {
	ctx, pass := begin(t), passTo(t, corndogstest.Start(t))
	client := open(t, corndogs.Config{}, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/SubmitEach") && r.ContentLength > 270<<10 {
			t.Errorf("got a shared message of %d bytes", r.ContentLength)
		}
		pass.ServeHTTP(w, r)
	}))
	texts := []string{strings.Repeat("x", 300_000)}
	for n := range 150 {
		texts = append(texts, fmt.Sprint(n, strings.Repeat("x", 40_000*(n/140))))
	}
	submitConcurrently(ctx, t, client, texts)
	equal(t, len(corndogstest.Tasks(t, client, corndogs.Filter{})), len(texts))
}

func TestStuckAndCanceledSubmitsAffectNoOthers(t *testing.T) {
	ctx, pass := begin(t), passTo(t, corndogstest.Start(t))
	const stuck = 4
	var requests atomic.Int32
	client := open(t, corndogs.Config{RetryFor: 3 * patience, TryTimeout: patience}, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) <= stuck {
			<-r.Context().Done()
			return
		}
		pass.ServeHTTP(w, r)
	}))
	ended := make(chan error, stuck)
	for range stuck {
		go func() { ended <- errorOf(note.Submit(ctx, client, number{})) }()
	}
	until(t, "the stuck submits", func() bool { return requests.Load() == stuck })
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	is(t, errorOf(note.Submit(canceled, client, number{})), context.Canceled)
	submitConcurrently(ctx, t, client, []string{"a", "b", "c"})
	equal(t, len(corndogstest.Tasks(t, client, corndogs.Filter{})), 3)
	client.Close()
	for range stuck {
		is(t, receive(t, ended), corndogs.ErrClosed)
	}
}

func TestLargeSubmitsReturnTheirOwnOrTheExistingPayload(t *testing.T) {
	ctx, client := begin(t), open(t, corndogs.Config{}, corndogstest.Start(t))
	a, b, key := letter{strings.Repeat("a", 2000)}, letter{strings.Repeat("b", 2000)}, corndogs.Unique("key")
	tasks, err := client.SubmitMany(ctx, post.With(a, key), post.With(b), post.With(b, key))
	is(t, err, nil)
	existing, err := post.Submit(ctx, client, b, key)
	is(t, err, nil)
	tasks = append(tasks, existing)
	for at, want := range []letter{a, b, a, a} {
		equal(t, string(tasks[at].Payload), fmt.Sprintf(`{"text":"%s"}`, want.Text))
	}
}
