package nodes

import (
	"bytes"
	"crypto/rand"
	"net/http"
	"slices"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

const (
	placeholderHeader = "Corndogs-Payload-Placeholder"
	// The server returns smaller payloads in any case.
	minReplacedBytes = 1 << 10
)

// PlaceholderHeader asks the server to return a random placeholder instead of the large payloads of these submits.
func PlaceholderHeader(submits ...*wire.Submit) http.Header {
	if !slices.ContainsFunc(submits, func(submit *wire.Submit) bool { return len(submit.Payload) >= minReplacedBytes }) {
		return nil
	}
	return http.Header{placeholderHeader: {rand.Text()}}
}

// RestorePayload replaces the call's placeholder with the submitted payload.
func (c Call) RestorePayload(task *wire.Task, submit *wire.Submit) {
	if value := c.Header.Get(placeholderHeader); value != "" && task != nil && string(task.Payload) == value {
		task.Payload = bytes.Clone(submit.Payload)
	}
}
