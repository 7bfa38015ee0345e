package wire

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

// pieces gives its bytes with random cuts.
type pieces struct {
	left   []byte
	random *rand.Rand
}

func (p *pieces) Read(into []byte) (int, error) {
	if len(p.left) == 0 {
		return 0, io.EOF
	}
	count := copy(into, p.left[:min(len(p.left), 1+p.random.IntN(1<<p.random.IntN(12)))])
	p.left = p.left[count:]
	return count, nil
}

func end(content string) []byte {
	frame := Frame([]byte(content))
	frame[0] = endFlag
	return frame
}

func TestFramesArriveHoweverTheyAreCut(t *testing.T) {
	runSeed, err := strconv.ParseUint(cmp.Or(os.Getenv("CORNDOGS_SEED"), "0"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, runSeed))
		var sent []string
		var stream []byte
		for range random.IntN(8) {
			sent = append(sent, strings.Repeat("ü", random.IntN(1<<random.IntN(12))))
			stream = append(stream, Frame([]byte(`"`+sent[len(sent)-1]+`"`))...)
		}
		stream = append(stream, end("{}")...)
		last := io.EOF
		if seed%2 == 1 {
			stream, last = stream[:random.IntN(len(stream))], io.ErrUnexpectedEOF
		}
		frames := Frames{From: &pieces{stream, random}}
		for count := 0; ; count++ {
			var got string
			err := frames.Next(&got)
			if err == last && (last != io.EOF || count == len(sent)) {
				break
			}
			if err != nil || got != sent[count] {
				t.Fatalf("seed %d, message %d: %v, %q", seed, count, err, got)
			}
		}
	}
}

func TestFramesThatAreNoMessages(t *testing.T) {
	for stream, want := range map[string]Code{
		string(end(`{"error": {"code": "unavailable"}, "metadata": {}}`)): Unavailable,
		string(Frame([]byte("{"))):                                        Internal,
		"\x01\x00\x00\x00\x02{}":                                          Internal,
		"<html>":                                                          Internal,
	} {
		frames := Frames{From: strings.NewReader(stream)}
		if err := frames.Next(&WorkResponse{}); CodeOf(err) != want {
			t.Errorf("%q: got %v, want %s", stream, err, want)
		}
	}
	frames := Frames{From: strings.NewReader("\x00\xff\xff\xff\xff{}")}
	if err := frames.Next(&WorkResponse{}); !errors.Is(err, io.ErrUnexpectedEOF) || frames.buffer.Cap() > 1<<20 {
		t.Errorf("a wrong length: %v, with a buffer of %d bytes", err, frames.buffer.Cap())
	}
}

func TestNumbersStayExactAndUnknownFieldsAreIgnored(t *testing.T) {
	var task Task
	err := json.Unmarshal([]byte(`{"priority": "-9223372036854775808", "attempt": 9007199254740993, "new": {"a": 1}}`), &task)
	if err != nil || task.Priority != math.MinInt64 || task.Attempt != 1<<53+1 {
		t.Errorf("%v, %+v", err, task)
	}
	if written, err := json.Marshal(task.Target()); err != nil || !bytes.Contains(written, []byte(`"attempt":"9007199254740993"`)) {
		t.Errorf("%v, %s", err, written)
	}
}

func TestSpansAreRoundedUp(t *testing.T) {
	for span, want := range map[time.Duration]Int{-1: -1, 0: 0, 1: 1, time.Second: 1, time.Second + 1: 2, math.MaxInt64: 9223372037} {
		if got := Seconds(span); got != want || got.Duration() < min(span, 200*365*24*time.Hour) && span > 0 {
			t.Errorf("%v: got %d, want %d", span, got, want)
		}
	}
}

func TestTextsAreCutBetweenCharacters(t *testing.T) {
	for most := range 12 {
		if got := Truncate("a🐕\xffüb🐕", most); !utf8.ValidString(got) || len(got) > most || len(got) < most-3 {
			t.Errorf("%d: %q", most, got)
		}
	}
}

func TestRefusalsOfProxiesGetCodes(t *testing.T) {
	for _, each := range []struct {
		status int
		body   string
		want   Code
	}{
		{429, `{"code": "resource_exhausted", "message": "full"}`, ResourceExhausted},
		{429, "slow down", Unavailable},
		{502, `{"code": "E_UPSTREAM"}`, Unavailable},
		{404, "", Unimplemented},
		{500, "", Unavailable},
		{400, "", InvalidArgument},
	} {
		if got := ResponseError(each.status, "", []byte(each.body)); got.Code != each.want || IsPermanent(got) {
			t.Errorf("%+v: got %+v", each, got)
		}
	}
	if !IsPermanent(ResponseError(413, "", nil)) {
		t.Error("413 is not permanent")
	}
}
