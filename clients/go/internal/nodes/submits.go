package nodes

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	// Submits wait for a shared message only while this many messages are in flight. Fewer gain nothing by sharing.
	maxInFlight = 4
	// How long they wait at most, so that a slow or stuck message doesn't hold them.
	maxShareWait     = 5 * time.Millisecond
	maxSharedSubmits = 100
	// Below nginx's default limit for a request.
	maxSharedBytes = 256 << 10
	// A larger submit is sent alone.
	maxSharedSubmitBytes = 64 << 10
	// How long submits are sent alone after a gateway has rejected SubmitEach.
	shareAgainAfter = 5 * time.Minute
)

// submitQueue holds the submits that will share the next message.
type submitQueue struct {
	mu         sync.Mutex
	inFlight   int
	waiting    []*waitingSubmit
	bytes      int
	timer      *time.Timer
	aloneUntil time.Time
}

// waitingSubmit is a submit whose first try is made by another goroutine.
type waitingSubmit struct {
	ctx  context.Context
	call Call
	body []byte
	// The node that the submit was sent to; -1 until then. Guarded by the queue's lock.
	at int32
	// Closed once the fields below are set. If neither is, the submit starts again alone.
	done    chan struct{}
	result  *wire.SubmitResult
	failure *tried
}

// Submit makes a SubmitTask call, whose first try shares a SubmitEach message with concurrent submits.
func (n *Nodes) Submit(ctx context.Context, request *wire.Submit, answer *wire.TaskResponse) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	call, began := Call{Method: "SubmitTask", Answer: answer, Key: NewKey(), Header: PlaceholderHeader(request)}, time.Now()
	var failure *tried
	// SubmitEach returns no payloads, and that of an existing task may differ from the request's.
	if request.UniqueKey == "" && request.UUID == "" && len(body) <= maxSharedSubmitBytes {
		if waiting := n.enqueue(ctx, call, body); waiting == nil {
			defer n.endMessage()
		} else if err := n.awaitFirstTry(ctx, waiting, call); err != nil {
			return err
		} else if failure = waiting.failure; waiting.result != nil {
			if *answer = waiting.result.TaskResponse; answer.Task != nil {
				answer.Task.Payload = bytes.Clone(request.Payload)
			}
			return waiting.result.Err()
		}
	}
	_, err = n.retry(ctx, call, body, began, failure)
	call.RestorePayload(answer.Task, request)
	return err
}

// enqueue returns nil if the caller should send the submit itself, and then call endMessage.
func (n *Nodes) enqueue(ctx context.Context, call Call, body []byte) *waitingSubmit {
	q := &n.submits
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.inFlight < maxInFlight || time.Now().Before(q.aloneUntil) {
		q.inFlight++
		return nil
	}
	if q.bytes+len(body) > maxSharedBytes {
		n.flush()
	}
	submit := &waitingSubmit{ctx: ctx, call: call, body: body, at: -1, done: make(chan struct{})}
	q.waiting, q.bytes = append(q.waiting, submit), q.bytes+len(body)
	switch len(q.waiting) {
	case 1:
		q.timer = time.AfterFunc(maxShareWait, func() {
			q.mu.Lock()
			defer q.mu.Unlock()
			n.flush()
		})
	case maxSharedSubmits:
		n.flush()
	}
	return submit
}

func (n *Nodes) awaitFirstTry(ctx context.Context, submit *waitingSubmit, call Call) error {
	select {
	case <-submit.done:
		return nil
	case <-ctx.Done():
	}
	n.submits.mu.Lock()
	defer n.submits.mu.Unlock()
	if submit.at >= 0 {
		n.failOverIfHung(ctx, submit.at, call)
	}
	return n.ended(ctx, nil)
}

func (n *Nodes) endMessage() {
	n.submits.mu.Lock()
	defer n.submits.mu.Unlock()
	n.submits.inFlight--
	n.flush()
}

// flush sends the waiting submits that have not been canceled. The caller must hold the queue's lock.
func (n *Nodes) flush() {
	q := &n.submits
	if len(q.waiting) == 0 {
		return
	}
	q.timer.Stop()
	submits := slices.DeleteFunc(q.waiting, func(submit *waitingSubmit) bool { return submit.ctx.Err() != nil })
	q.waiting, q.bytes = nil, 0
	if len(submits) == 0 {
		return
	}
	at := n.at.Load()
	for _, submit := range submits {
		submit.at = at
	}
	q.inFlight++
	go n.sendMessage(at, submits)
}

// sendMessage makes the first try of the submits. Only a retryable failure counts as a try, because a message may be
// rejected for the sake of one submit.
func (n *Nodes) sendMessage(at int32, submits []*waitingSubmit) {
	token := n.token.get()
	results, err := n.trySubmits(n.all[at], submits, token)
	if err == nil {
		n.outage.recordRecovery(n.all[at].address)
	} else if code := wire.CodeOf(err); code == wire.Unimplemented || code == wire.PermissionDenied {
		n.submits.mu.Lock()
		n.submits.aloneUntil = time.Now().Add(shareAgainAfter)
		n.submits.mu.Unlock()
	}
	n.endMessage()
	for index, submit := range submits {
		failure := err
		if err == nil {
			failure = results[index].Err()
		}
		if wire.CodeOf(failure).IsRetryable() {
			submit.failure = &tried{at, token, failure}
		} else if err == nil {
			submit.result = &results[index]
		}
		close(submit.done)
	}
}

func (n *Nodes) trySubmits(to *node, submits []*waitingSubmit, token string) ([]wire.SubmitResult, error) {
	ctx, within := context.Background(), n.tryTimeout(n.RetryFor)
	if len(submits) == 1 {
		results := make([]wire.SubmitResult, 1)
		call := submits[0].call
		call.Answer = &results[0]
		return results, n.try(ctx, to, call, submits[0].body, token, within)
	}
	body, before := []byte(`{"submits":`), '['
	for _, submit := range submits {
		body, before = fmt.Appendf(body, `%c{"key":"%s","task":%s}`, before, submit.call.Key, submit.body), ','
	}
	var answer wire.SubmitResults
	err := n.try(ctx, to, Call{Method: "SubmitEach", Answer: &answer}, append(body, "]}"...), token, within)
	if err == nil && len(answer.Results) != len(submits) {
		err = wire.Errorf(wire.Internal, "the response has %d results for %d submits", len(answer.Results), len(submits))
	}
	return answer.Results, err
}
