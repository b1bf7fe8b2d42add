package dynamokv

import (
	"fmt"
	"time"
)

// Use errors.Is with these, which compares the Code of an [*Error].
var (
	ErrNotFound        error = &Error{Code: "key_not_found", Message: "the key has no value"}
	ErrSiblings        error = &Error{Code: "siblings_unresolved", Message: "the key has several values"}
	ErrConditionFailed error = &Error{Code: "precondition_failed", Message: "the condition is false"}
	ErrNotRenewable    error = &Error{Code: "not_renewable", Message: "the value has reached its maximum age"}
	ErrKeyLost         error = &Error{Code: "key_lost", Message: "a key has no intact copy"}
	ErrLeaseHeld       error = &Error{Code: "lease_held", Message: "the lease was not released in time"}
	ErrLeaseLost       error = &Error{Code: "lease_lost", Message: "the lease has ended before its release"}
)

// An Error describes a failed call.
type Error struct {
	// Code is stable, and meant for programs. It is a node's (docs/http.md), that of a variable such as
	// [ErrLeaseLost], or one of these:
	//
	//   - invalid_argument: nothing was written
	//   - unreachable: no connection could be established
	//   - connection_lost: the connection closed before the response was complete
	//   - timeout: the client's timeout or the context's deadline has passed
	//   - client_busy: the call has waited too long in a queue of the client, also for its deadline, and was not sent
	//   - aborted: the context was canceled
	//   - server_error: a 5xx status that is not from a node, but perhaps from a proxy
	//   - invalid_response: any other response that is not from a node
	//   - unreadable_value: the value does not fit the type into which it was decoded
	Code    string
	Message string
	// Status is the HTTP status, or 0 if there was no response.
	Status int
	// MaybeApplied says that a write may have taken effect, or may still do so. It covers all attempts. See [Repeat].
	MaybeApplied bool
	// Retriable says that the same call may succeed later.
	Retriable bool
	// RequestID is the ID to search for in the nodes' logs.
	RequestID string
	// FirstSent is the cluster time at which a write was first sent, if it was.
	FirstSent time.Time
	// ETag is the key's current one, after a false condition.
	ETag string

	nextAttempt int
	retryAfter  time.Duration
	cause       error
}

func (e *Error) Error() string {
	text := "dynamokv: " + e.Code + ": " + e.Message
	if e.MaybeApplied {
		text += " (the write may have been applied)"
	}
	return text
}

// Unwrap returns the underlying error, such as context.Canceled, or nil.
func (e *Error) Unwrap() error { return e.cause }

// Is reports whether target is an *Error with the same Code.
func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	return ok && other.Code == e.Code
}

func failure(code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

func invalid(format string, args ...any) *Error { return failure("invalid_argument", format, args...) }
