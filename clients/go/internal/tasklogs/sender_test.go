package tasklogs

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

func TestOutageDropsSuccessfulLogsFirstAndLeavesGaps(t *testing.T) {
	sender, record := New(nil, true), strings.Repeat(strings.Repeat("x", 999)+"\n", 50)
	var logs []*Log
	for at := range 300 {
		log := sender.Open(wire.Lease{})
		log.Write(record)
		log.End(at > 0)
		logs = append(logs, log)
	}
	size := 0
	for _, log := range logs {
		for _, write := range sender.changes(log) {
			size += len(write.Text)
		}
	}
	if size > 8<<20 || size < 4<<20 {
		t.Errorf("%d bytes are unsent", size)
	}
	if kept := sender.changes(logs[0]); kept[0].Offset != 0 || kept[0].Text == "" {
		t.Error("the failed attempt lost its log")
	}
	if gap := sender.changes(logs[1]); len(gap) != 1 || gap[0].Text != "" || gap[0].Offset != 50_025 {
		t.Errorf("the oldest successful attempt has %d writes, from offset %d", len(gap), gap[0].Offset)
	}
}

func TestInvalidAndLongLinesBecomeValidPages(t *testing.T) {
	sender := New(nil, true)
	for text, end := range map[string]string{
		"a\xffb":                      "a\uFFFDb\n",
		strings.Repeat("é", 3000):     "é [truncated]\n",
		strings.Repeat("a\xff", 1500): " [truncated]\n",
		strings.Repeat("\xff", 5000):  "\uFFFD [truncated]\n",
	} {
		log := sender.Open(wire.Lease{})
		log.Write(text)
		if got := sender.changes(log)[0].Text; len(got) > 4096 || !utf8.ValidString(got) || !strings.HasSuffix(got, end) {
			t.Errorf("%.20q became %d bytes that end with %q", text, len(got), got[max(len(got)-20, 0):])
		}
	}
}

func TestCompletionBeforeFirstSendCostsNoCall(t *testing.T) {
	sender := New(nil, false)
	log := sender.Open(wire.Lease{})
	log.Write("before")
	log.End(true)
	log.Write("after")
	if due := sender.due(completed); len(due) > 0 {
		t.Errorf("%d logs are due", len(due))
	}
}

func TestLongLineKeepsItsEnd(t *testing.T) {
	sender := New(nil, true)
	log := sender.Open(wire.Lease{})
	log.Write(strings.Repeat("é", 5000) + "KeyError!")
	writes := sender.changes(log)
	if got := writes[len(writes)-1].Text; !strings.HasSuffix(got, strings.Repeat("é", 490)+"KeyError!\n") || strings.Contains(got, "\uFFFD") {
		t.Errorf("got %.30q", got)
	}
}

func TestFullBufferKeepsRunningAttempts(t *testing.T) {
	sender := New(nil, true)
	oldest := sender.Open(wire.Lease{})
	oldest.Write("running")
	for range maxUnsentLogs {
		log := sender.Open(wire.Lease{})
		log.End(false)
		log.Write("failed")
	}
	if due := sender.due(completed); len(due) > maxUnsentLogs || !slices.Contains(due, oldest) || sender.changes(oldest)[0].Text == "" {
		t.Errorf("%d logs are due, without the text of the running attempt", len(due))
	}
}
