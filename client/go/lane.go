package dynamokv

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	defaultConcurrency = 64
	queueTimeout       = 30 * time.Second
	maxTokens          = 200
	tokensPerCall      = 0.1
)

type laneKind int

// A client has three lanes, so that a burst of calls cannot delay the extension of a lease, and so that watches, which
// all retry when their node fails, leave the retry budget to other calls.
const (
	plainLane laneKind = iota
	leaseLane
	watchLane
	laneCount
)

// A lane has the queue (rule 11 of the client contract) and the retry budget (rule 8) of one kind of call. Each endpoint
// has separate connections for it.
type lane struct {
	slots  chan struct{} // Has an element for each call in flight. It is nil if there is no limit.
	mutex  sync.Mutex
	tokens float64
}

// newLane takes 0 for no limit.
func newLane(maxConcurrency int) *lane {
	l := &lane{tokens: maxTokens}
	if maxConcurrency > 0 {
		l.slots = make(chan struct{}, maxConcurrency)
	}
	return l
}

// enter waits for the call's turn. Unless it fails, the call must leave.
func (l *lane) enter(ctx context.Context) *Error {
	if l.slots == nil {
		return nil
	}
	timer := time.NewTimer(queueTimeout)
	defer timer.Stop()
	select {
	case l.slots <- struct{}{}:
		return nil
	case <-timer.C:
		busy := failure("client_busy", "the call was not sent within %v, because %d others were in flight; "+
			"make fewer concurrent calls, or raise MaxConcurrency", queueTimeout, cap(l.slots))
		busy.Retriable = true
		return busy
	case <-ctx.Done():
		return contextError(ctx, "the call was sent")
	}
}

// contextError describes a context that has ended before the event.
func contextError(ctx context.Context, event string) *Error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return &Error{Code: "aborted", Message: "canceled by the caller", cause: ctx.Err()}
	}
	return &Error{Code: "timeout", Message: "the context's deadline passed before " + event, Retriable: true, cause: ctx.Err()}
}

func (l *lane) leave() {
	if l.slots != nil {
		<-l.slots
	}
}

func (l *lane) addTokens(n float64) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.tokens = min(maxTokens, l.tokens+n)
}

func (l *lane) takeToken() bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.tokens < 1 {
		return false
	}
	l.tokens--
	return true
}
