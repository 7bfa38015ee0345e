package wire

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// Code is an error code, as Connect names the gRPC codes.
type Code string

// The codes that this client distinguishes.
const (
	Canceled           Code = "canceled"
	Unknown            Code = "unknown"
	InvalidArgument    Code = "invalid_argument"
	DeadlineExceeded   Code = "deadline_exceeded"
	NotFound           Code = "not_found"
	AlreadyExists      Code = "already_exists"
	PermissionDenied   Code = "permission_denied"
	ResourceExhausted  Code = "resource_exhausted"
	FailedPrecondition Code = "failed_precondition"
	Unimplemented      Code = "unimplemented"
	Internal           Code = "internal"
	Unavailable        Code = "unavailable"
	Unauthenticated    Code = "unauthenticated"
)

var byNumber = [...]Code{
	"", Canceled, Unknown, InvalidArgument, DeadlineExceeded, NotFound, AlreadyExists, PermissionDenied, ResourceExhausted,
	FailedPrecondition, "aborted", "out_of_range", Unimplemented, Internal, Unavailable, "data_loss", Unauthenticated,
}

// IsRetryable reports whether another node, or a later try, may succeed.
func (c Code) IsRetryable() bool {
	return c == Unavailable || c == Unknown || c == DeadlineExceeded || c == Canceled
}

// Error is a failed call's code and message.
type Error struct {
	Code    Code   `json:"code"`
	Message string `json:"message"`
	// RetryAfter is the delay that a gateway requested.
	RetryAfter time.Duration `json:"-"`
}

func (e *Error) Error() string {
	if e.Message == "" {
		return string(e.Code)
	}
	return e.Message
}

// Errorf creates an Error.
func Errorf(code Code, format string, values ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, values...)}
}

// CodeOf returns the code in an error's chain, or the empty code if there is none.
func CodeOf(err error) Code {
	var refusal *Error
	if errors.As(err, &refusal) {
		return refusal.Code
	}
	return ""
}

// ResponseError converts a response whose status isn't 200. It may come from a proxy, which sends no code.
func ResponseError(status int, body []byte) *Error {
	var said Error
	if json.Unmarshal(body, &said) == nil && slices.Contains(byNumber[1:], said.Code) {
		return &said
	}
	code := Unknown
	switch status {
	case http.StatusBadRequest:
		code = Internal
	case http.StatusUnauthorized:
		code = Unauthenticated
	case http.StatusForbidden:
		code = PermissionDenied
	case http.StatusRequestEntityTooLarge:
		code = ResourceExhausted
	case http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusLengthRequired, http.StatusUnsupportedMediaType,
		http.StatusNotImplemented, http.StatusHTTPVersionNotSupported:
		code = Unimplemented
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		code = Unavailable
	}
	text := strings.Join(strings.Fields(Truncate(string(body), 200)), " ")
	return Errorf(code, "HTTP status %d: %s", status, text)
}

// IsTooLong reports whether the server or a proxy rejected a request for its size. Only the message distinguishes that
// from a full queue.
func IsTooLong(err error) bool {
	var refusal *Error
	return errors.As(err, &refusal) && refusal.Code == ResourceExhausted &&
		(strings.HasPrefix(refusal.Message, "the request: at most") || strings.HasPrefix(refusal.Message, "HTTP status"))
}

// IsQueueFull distinguishes a full queue from an oversized message, which has the same code but can never succeed.
func IsQueueFull(err error) bool {
	return CodeOf(err) == ResourceExhausted && !IsTooLong(err)
}

// IsPermanent reports whether every attempt that makes the same request would be rejected.
func IsPermanent(err error) bool {
	switch CodeOf(err) {
	case InvalidArgument, AlreadyExists, PermissionDenied, Unimplemented:
		return true
	case FailedPrecondition:
		return !strings.Contains(err.Error(), "lease is no longer valid")
	}
	return IsTooLong(err)
}

// RetryAfter returns the delay that a gateway requested with an error, or 0.
func RetryAfter(err error) time.Duration {
	var rejection *Error
	if errors.As(err, &rejection) {
		return rejection.RetryAfter
	}
	return 0
}
