package wire

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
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

// The reasons that this client distinguishes. It assigns Gateway itself, to an HTTP error from another server.
const (
	LeaseLost       = "lease_lost"
	TaskMismatch    = "task_mismatch"
	DiskFull        = "disk_full"
	MessageTooLarge = "message_too_large"
	Gateway         = "gateway"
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
	Reason  string `json:"reason"`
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

// ReasonOf returns the reason of the rejection in an error's chain, or the empty string if there is none.
func ReasonOf(err error) string {
	var rejection *Error
	if !errors.As(err, &rejection) {
		return ""
	}
	return cmp.Or(rejection.Reason, string(rejection.Code))
}

var byStatus = map[int]Code{
	401: Unauthenticated, 403: PermissionDenied, 413: ResourceExhausted, 431: ResourceExhausted,
	404: Unimplemented, 405: Unimplemented, 501: Unimplemented, 505: Unimplemented,
	408: Unavailable, 425: Unavailable, 429: Unavailable,
}

// ResponseError converts a response whose status isn't 200. It may come from a gateway, which sends no code.
func ResponseError(status int, location string, body []byte) *Error {
	var said Error
	if json.Unmarshal(body, &said) == nil && slices.Contains(byNumber[1:], said.Code) {
		return &said
	}
	code, reason := cmp.Or(byStatus[status], InvalidArgument), Gateway
	text := strings.Join(strings.Fields(Truncate(string(body), 200)), " ")
	switch {
	case status >= 500 && code != Unimplemented:
		code = Unavailable
	case code == ResourceExhausted:
		reason = MessageTooLarge
	case status/100 == 3:
		text = fmt.Sprintf("the redirect to %.200q is not followed", location)
	}
	return &Error{Code: code, Reason: reason, Message: fmt.Sprintf("HTTP status %d: %s", status, text)}
}

// IsFull reports whether a request can succeed once a queue or a disk has capacity.
func IsFull(err error) bool {
	return err != nil && (CodeOf(err) == ResourceExhausted && ReasonOf(err) != MessageTooLarge || ReasonOf(err) == DiskFull)
}

// IsPermanent reports whether every attempt that makes the same request would be rejected.
func IsPermanent(err error) bool {
	switch CodeOf(err) {
	case InvalidArgument, AlreadyExists, PermissionDenied, Unimplemented:
		return ReasonOf(err) != Gateway
	case FailedPrecondition:
		return ReasonOf(err) != LeaseLost && ReasonOf(err) != TaskMismatch
	}
	return ReasonOf(err) == MessageTooLarge
}

// RetryAfter returns the delay that a gateway requested with an error, or 0.
func RetryAfter(err error) time.Duration {
	var rejection *Error
	if errors.As(err, &rejection) {
		return rejection.RetryAfter
	}
	return 0
}
