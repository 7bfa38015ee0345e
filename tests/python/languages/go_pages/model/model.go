// Package model stands in for the provider that docs/go/README.md asks. It refuses the first question.
package model

import (
	"context"
	"sync/atomic"
	"time"
)

type TooManyRequests struct{ RetryAfter time.Duration }

func (*TooManyRequests) Error() string { return "too many requests" }

var wasAsked atomic.Bool

func Ask(_ context.Context, text string) (answer string, tokens int64, err error) {
	if !wasAsked.Swap(true) {
		return "", 0, &TooManyRequests{time.Second}
	}
	return "about " + text, 120, nil
}
