// Package tasklogs buffers the text that attempts log, and sends it to the server in the background.
package tasklogs

import (
	"slices"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	pageBytes   = 4096
	newestPages = 15
	truncated   = " [truncated]"
	// The end of a long line often names the final error.
	endBytes = 1000
)

// state is ordered by the importance of a log. Every ending except a completion counts as a failure.
type state int

const (
	failed state = iota
	running
	completed
)

type page struct {
	number, offset int
	text           []byte
	isStored       bool
}

func (p *page) successor() *page {
	return &page{number: p.number + 1, offset: p.offset + len(p.text)}
}

// Log is the log of one attempt. Its methods are safe for concurrent use, and have no effect on nil.
type Log struct {
	sender   *Sender
	lease    wire.Lease
	openedAt time.Time
	// The time and the outcome of the last call with this log. Only the sender's goroutine uses them.
	sentAt     time.Time
	isRejected bool

	// Guarded by the sender's lock.
	state state
	// The newest page, and the earlier ones that the server still needs.
	pages                 []*page
	wasSent, needsDiscard bool
}

// Write appends a record, which may have several lines.
func (l *Log) Write(record string) {
	if l == nil {
		return
	}
	prefix := time.Now().UTC().Format("2006-01-02T15:04:05.000Z ")
	l.sender.mu.Lock()
	defer l.sender.mu.Unlock()
	if l.state == completed && !l.sender.keepsAll {
		return
	}
	for line := range strings.Lines(record) {
		l.appendLine(prefix, strings.TrimSuffix(line, "\n"))
		prefix = ""
	}
	l.sender.track(l)
}

// appendLine appends valid UTF-8. Of a line that doesn't fit on a page, it keeps the start and the end, as two lines.
func (l *Log) appendLine(prefix, text string) {
	line := strings.ToValidUTF8(prefix+text[:min(len(text), pageBytes)], "\uFFFD")
	if max(len(line), len(text)) < pageBytes {
		l.append(line + "\n")
		return
	}
	l.append(wire.Truncate(line, pageBytes-len(truncated)-1) + truncated + "\n")
	if end := strings.ToValidUTF8(text[len(text)-endBytes:], ""); end != "" {
		l.append("..." + end + "\n")
	}
}

func (l *Log) append(line string) {
	if len(l.pages) == 0 {
		l.pages = []*page{{}}
	}
	last := l.pages[len(l.pages)-1]
	if len(last.text)+len(line) > pageBytes {
		last = last.successor()
		isOmitted := func(p *page) bool { return p.number > 0 && p.number <= last.number-newestPages }
		l.pages = append(slices.DeleteFunc(l.pages, isOmitted), last)
	}
	last.text, last.isStored = append(last.text, line...), false
}

// IsEmpty reports whether the attempt is captured, but has logged nothing.
func (l *Log) IsEmpty() bool {
	if l == nil {
		return false
	}
	l.sender.mu.Lock()
	defer l.sender.mu.Unlock()
	return len(l.pages) == 0
}

// End records whether the attempt has completed its task. An abandoned handler may continue to write.
func (l *Log) End(isCompleted bool) {
	if l == nil {
		return
	}
	l.sender.mu.Lock()
	defer l.sender.mu.Unlock()
	if !isCompleted {
		l.state = failed
		select {
		case l.sender.hasFailure <- struct{}{}:
		default:
		}
		return
	}
	if l.state = completed; !l.sender.keepsAll {
		l.pages, l.needsDiscard = nil, l.wasSent
		l.sender.track(l)
	}
}

// dropText leaves an empty page, whose offset shows readers the gap.
func (l *Log) dropText() {
	if last := len(l.pages) - 1; last >= 0 && len(l.pages[last].text) > 0 {
		l.pages = []*page{l.pages[last].successor()}
	}
}
