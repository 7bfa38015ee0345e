// Package wire has the protocol as it travels: protobuf's JSON, in calls and frames of Connect.
package wire

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Int is a 64-bit number, which travels as a text.
type Int int64

// MarshalText writes the number.
func (i Int) MarshalText() ([]byte, error) {
	return strconv.AppendInt(nil, int64(i), 10), nil
}

// UnmarshalJSON reads the number, with or without quotes.
func (i *Int) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	number, err := strconv.ParseInt(string(bytes.Trim(data, `"`)), 10, 64)
	*i = Int(number)
	return err
}

// Time is the time of so many nanoseconds since 1970; 0 is the zero time.
func (i Int) Time() time.Time {
	if i == 0 {
		return time.Time{}
	}
	return time.Unix(0, int64(i))
}

// Duration is the length of so many seconds, or the longest there is.
func (i Int) Duration() time.Duration {
	return time.Duration(min(int64(i), math.MaxInt64/int64(time.Second))) * time.Second
}

// Seconds rounds up, so that a short span doesn't become none. A negative one is -1.
func Seconds(span time.Duration) Int {
	switch {
	case span < 0:
		return -1
	case span%time.Second == 0:
		return Int(span / time.Second)
	}
	return Int(span/time.Second) + 1
}

// Nanoseconds counts from 1970. Earlier times are 0, which means none, and those beyond the year 2262 are the last there is.
func Nanoseconds(moment time.Time) Int {
	return Int(max(moment.Sub(time.Unix(0, 0)), 0))
}

// Convert gives a map another kind of numbers.
func Convert[To, From ~int64](numbers map[string]From) map[string]To {
	if len(numbers) == 0 {
		return nil
	}
	converted := make(map[string]To, len(numbers))
	for name, number := range numbers {
		converted[name] = To(number)
	}
	return converted
}

// Cut makes a text valid UTF-8 of at most so many bytes.
func Cut(text string, most int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= most {
		return text
	}
	for !utf8.RuneStart(text[most]) {
		most--
	}
	return text[:most]
}

// NewUUID makes a uuid that begins with the time, as the server's do: lists of tasks follow their uuids.
func NewUUID() string {
	var id [16]byte
	binary.BigEndian.PutUint64(id[:], uint64(time.Now().UnixMilli())<<16)
	rand.Read(id[6:])
	id[6] = id[6]&0x0f | 0x70
	id[8] = id[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}
