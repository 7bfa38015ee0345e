package tasklogs

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/nodes"
	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	sendEvery = time.Second
	// Concurrent failures share a call.
	afterFailure = 10 * time.Millisecond
	// Longer than the default timeout of a try, so that a call gets past a hung node.
	callFor        = 6 * time.Second
	exitFor        = time.Second
	maxCallBytes   = 255 << 10
	maxCallWrites  = 1000
	maxUnsentBytes = 8 << 20
	// Bounds the logs that consist of only a gap or a deletion.
	maxUnsentLogs = 20_000
)

// Sender sends the changed pages of a worker's logs, with one call in flight.
type Sender struct {
	nodes      *nodes.Nodes
	keepsAll   bool
	hasFailure chan struct{}
	warnings   nodes.LogThrottle

	mu sync.Mutex
	// The logs that have changes, with their sizes.
	unsent      map[*Log]int
	unsentBytes int
	// The number of logs after the last eviction, which spares running attempts however many there are.
	spared int
}

// write is a TaskLogWrite. It has no page if it is a deletion.
type write struct {
	UUID    string   `json:"uuid"`
	Attempt wire.Int `json:"attempt"`
	Text    string   `json:"text,omitempty"`
	Page    wire.Int `json:"page,omitempty"`
	Offset  wire.Int `json:"offset,omitempty"`
	Discard bool     `json:"discard,omitempty"`

	log  *Log
	page *page
}

// New returns a sender. Unless keepsAll is set, it discards the logs of attempts that complete their tasks.
func New(to *nodes.Nodes, keepsAll bool) *Sender {
	return &Sender{nodes: to, keepsAll: keepsAll, hasFailure: make(chan struct{}, 1), unsent: map[*Log]int{}}
}

// Open returns an attempt's log. It returns nil if the sender is nil.
func (s *Sender) Open(lease wire.Lease) *Log {
	if s == nil {
		return nil
	}
	return &Log{sender: s, lease: lease, openedAt: time.Now(), state: running}
}

// track accounts for a change of a log, and enforces the limits. The caller must hold the lock.
func (s *Sender) track(changed *Log) {
	if s.measure(changed); s.unsentBytes <= maxUnsentBytes && len(s.unsent) <= max(maxUnsentLogs, s.spared*8/7) {
		return
	}
	rank := func(l *Log) state { return max(l.state, running) }
	byEviction := func(a, b *Log) int { return cmp.Or(cmp.Compare(rank(b), rank(a)), a.openedAt.Compare(b.openedAt)) }
	// Free an eighth, so that few writes pay for the sort.
	for _, l := range slices.SortedFunc(maps.Keys(s.unsent), byEviction) {
		isSurplus := len(s.unsent) > maxUnsentLogs*7/8 && l.state != running
		if !isSurplus && s.unsentBytes <= maxUnsentBytes*7/8 {
			continue
		}
		l.dropText()
		if s.measure(l); isSurplus {
			delete(s.unsent, l)
		}
	}
	s.spared = len(s.unsent)
}

func (s *Sender) measure(l *Log) {
	size, hasChanges := 0, l.needsDiscard
	for _, p := range l.pages {
		size, hasChanges = size+len(p.text), hasChanges || !p.isStored
	}
	if s.unsentBytes -= s.unsent[l]; hasChanges {
		s.unsent[l], s.unsentBytes = size, s.unsentBytes+size
	} else {
		delete(s.unsent, l)
	}
}

// Start sends logs in the background. The returned function sends the remaining ones, for at most a second.
func (s *Sender) Start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for ticks, isAccepted := time.Tick(sendEvery), true; ; {
			select {
			case <-ticks:
				isAccepted = s.send(ctx, completed)
			case <-s.hasFailure:
				time.Sleep(afterFailure)
				isAccepted = isAccepted && s.send(ctx, failed)
			case <-stopping:
				s.send(ctx, completed)
				return
			}
		}
	}()
	return func() {
		defer cancel()
		close(stopping)
		select {
		case <-stopped:
		case <-time.After(exitFor):
		}
	}
}

// send sends each changed log of at least this importance. It returns false if the server has not stored everything.
func (s *Sender) send(ctx context.Context, least state) bool {
	var writes []write
	size := 0
	for _, l := range s.due(least) {
		for _, next := range s.changes(l) {
			// Escapes can multiply the size of the text.
			encoded, _ := json.Marshal(next)
			// One log may be the reason for a rejection, as behind a firewall that inspects the text.
			needsOwnCall := l.isRejected && len(writes) > 0 && writes[0].log != l
			if size += len(encoded); size > maxCallBytes || len(writes) == maxCallWrites || needsOwnCall {
				if !s.call(ctx, writes) {
					return false
				}
				writes, size = nil, len(encoded)
			}
			writes = append(writes, next)
		}
	}
	return len(writes) == 0 || s.call(ctx, writes)
}

// due puts a log that has just been sent last, so that a flood doesn't starve the others. Rejected logs follow all others.
func (s *Sender) due(least state) []*Log {
	s.mu.Lock()
	defer s.mu.Unlock()
	logs := slices.DeleteFunc(slices.Collect(maps.Keys(s.unsent)), func(l *Log) bool { return l.state > least })
	rank := func(l *Log) state {
		if l.isRejected {
			return completed + 1
		}
		return l.state
	}
	slices.SortFunc(logs, func(a, b *Log) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.sentAt.Compare(b.sentAt), a.openedAt.Compare(b.openedAt))
	})
	return logs
}

func (s *Sender) changes(l *Log) (writes []write) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.needsDiscard {
		return []write{{UUID: l.lease.UUID, Attempt: l.lease.Attempt, Discard: true, log: l}}
	}
	for _, p := range l.pages {
		if !p.isStored {
			l.wasSent = true
			writes = append(writes, write{l.lease.UUID, l.lease.Attempt, string(p.text), wire.Int(p.number), wire.Int(p.offset), false, l, p})
		}
	}
	return writes
}

func (s *Sender) call(ctx context.Context, writes []write) bool {
	limited, cancel := context.WithTimeout(ctx, callFor)
	defer cancel()
	sentAt := time.Now()
	for _, w := range writes {
		w.log.sentAt = sentAt
	}
	var response struct{ Dropped []int }
	if err := s.nodes.Do(limited, nodes.Call{Method: "WriteTaskLogs", Request: map[string]any{"writes": writes}, Answer: &response}); err != nil {
		if ctx.Err() == nil {
			s.handleError(err, writes)
		}
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for at, w := range writes {
		if slices.Contains(response.Dropped, at) {
			continue
		}
		l := w.log
		if l.isRejected = false; w.Discard {
			l.needsDiscard = false
		} else if w.page.isStored = len(w.page.text) == len(w.Text); len(l.pages) > 1 {
			newest := l.pages[len(l.pages)-1]
			l.pages = slices.DeleteFunc(l.pages, func(p *page) bool { return p.isStored && p != newest })
		}
		s.measure(l)
	}
	return len(response.Dropped) == 0
}

func (s *Sender) handleError(err error, writes []write) {
	code := wire.CodeOf(err)
	for _, w := range writes {
		w.log.isRejected = w.log.isRejected || code != "" && !code.IsRetryable()
	}
	if s.warnings.IsDue("") {
		s.nodes.Log().Warn("cannot send task logs; retrying", "error", err)
	}
}
