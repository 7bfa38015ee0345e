package nodes

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestATokenIsReadHoweverItWasSaved(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	for saved, want := range map[string]string{
		"ab\n": "ab", "\uFEFF# ours\r\n ab \r\n": "ab", "\xff\xfea\x00b\x00\r\x00\n\x00": "ab", "\xfe\xff\x00a\x00b": "ab",
		"": "", "a\nb": "", "ü": "",
	} {
		if err := os.WriteFile(file, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		read := token{file: file}
		if err := read.read(); read.shown != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q and %v, want %q", saved, read.shown, err, want)
		}
	}
}

func TestAnOutageIsLoggedOnceItLastsAndThenRarely(t *testing.T) {
	var log bytes.Buffer
	o := outage{log: func() *slog.Logger { return slog.New(slog.NewTextHandler(&log, nil)) }}
	want := func(outages, returns int) {
		t.Helper()
		if strings.Count(log.String(), "cannot reach a server") != outages || strings.Count(log.String(), "is reachable again") != returns {
			t.Fatalf("want %d outages and %d returns in:\n%s", outages, returns, &log)
		}
	}
	why, longAgo := errors.New("refused"), time.Now().Add(-time.Hour)
	o.recordFailure(why)
	o.recordRecovery("a")
	want(0, 0)
	// A failure of long ago is not the begin of this one.
	o.since, o.last = longAgo, longAgo
	o.recordFailure(why)
	want(0, 0)
	o.since, o.last = longAgo, time.Now()
	o.recordFailure(why)
	o.recordFailure(why)
	want(1, 0)
	o.loggedAt = longAgo
	o.recordFailure(why)
	o.recordRecovery("a")
	o.recordRecovery("a")
	want(2, 1)
}

func TestRetryAfterIsSecondsOrADateAndIsBounded(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"5": 5 * time.Second, "-1": 0, "soon": 0, "99999999999999": maxRetryAfter,
		"Sun, 06 Nov 1994 08:49:37 GMT": 0, "Fri, 31 Dec 9999 23:59:59 GMT": maxRetryAfter,
	} {
		if got := parseRetryAfter(header); got != want {
			t.Errorf("%q: got %v, want %v", header, got, want)
		}
	}
}
