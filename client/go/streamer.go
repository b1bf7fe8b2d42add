package dynamokv

// This file implements the section "Rules for streams" of docs/clients.md, as far as an attempt sees it.

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// It counts as crowded, so that a fleet that is starting opens one stream each, and not one to every node.
	initialWindow = 4
	// A node that grants less is crowded.
	crowdedWindow = 8
	// This many attempts go to one endpoint, where they share their messages, before the next has its turn.
	maxTogether = 32
	// A single endpoint may be a load balancer, where another stream can lead to another node. It may have this many.
	maxBalancedStreams = 3
	// How long an endpoint gets plain requests after it has refused a stream, and after it has failed to open one.
	refusalMemory = time.Minute
	failureMemory = time.Second
	// A proxy may never answer an upgrade. After this long, the client tries a plain request.
	upgradePatience = time.Second
	// A stream that has owed a message for this long is silent, even if its callers cancel before any timeout.
	maxSilence = time.Second
	// How long a write that has timed out waits for the node to confirm that it will not start. One that was canceled
	// waits for twice the stream's latency, within these bounds.
	timeoutGrace   = 250 * time.Millisecond
	minCancelGrace = 50 * time.Millisecond
)

var (
	errNoStream = errors.New("the attempt must be a plain request")
	errCutOff   = errors.New("the stream was reset to stop another call's write")
)

// A streamer sends attempts to one endpoint. Most of the time, it has one stream.
type streamer struct {
	url, caFile    string
	maxStreams     int    // With this many that are silent, no further one is opened.
	reads, writes  *queue // The window applies to each, so that slow writes hold up no read.
	burst          *burst
	pace           *pace
	answersPlainly func(context.Context, login) bool
	wasSentAway    atomic.Bool // A "go away" has come, and the pool has yet to move on.

	mutex        sync.Mutex // It guards the streams and their attempts too.
	streams      []*stream  // Those that take new attempts, oldest first.
	login        login      // That of the streams.
	hasWorked    bool       // A stream has opened, so nothing on the way swallows upgrades.
	fallsBack    bool       // Attempts are plain requests until a stream has opened.
	refusedUntil time.Time  // No upgrade is tried before this.
}

// A burst has the callers that the latest message has woken, on any stream of a client, until they have run. Most of
// them are about to call again, so a stream waits for them before it sends. A lone call never waits.
type burst = atomic.Pointer[sync.WaitGroup]

// A streamedAttempt is one request on a stream, and its result.
type streamedAttempt struct {
	request      frame
	isWrite      bool
	start, until time.Time
	isSent       bool   // Whether the writer has taken it.
	messages     uint64 // How many the stream had received by then, or else when the attempt was queued.
	parts        []byte

	done     chan struct{} // It is closed when the fields below are set.
	response *response
	err      error
	woken    *sync.WaitGroup // The attempt's burst, or nil.
}

// roundTrip sends the call, and reports whether it has left the client. It gives up at the time until, and stops a write
// before the call's deadline. It fails with errNoStream if the call must be sent as a plain request.
func (s *streamer) roundTrip(ctx context.Context, call *call, target string, login login, until time.Time) (*response, bool, error) {
	if err := ctx.Err(); err != nil {
		return nil, false, err
	}
	a := &streamedAttempt{request: frame{kind: requestFrame, head: requestHead(call, target), body: call.body}, done: make(chan struct{})}
	if a.request.head == nil {
		return nil, false, errNoStream
	}
	a.isWrite, a.start, a.until = call.isStamped(), time.Now(), until
	st := s.start(a, login)
	if st == nil {
		return nil, false, errNoStream
	}
	limit := until.Sub(a.start)
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-a.done:
	case <-timer.C:
		st.abandon(a, context.DeadlineExceeded, s.pace.isUnusual(limit))
		st.awaitStop(ctx, a, call.deadline)
	case <-ctx.Done():
		st.abandon(a, ctx.Err(), false)
		st.awaitStop(ctx, a, call.deadline)
	}
	if a.woken != nil {
		a.woken.Done()
	}
	return a.response, a.isSent, a.err
}

// start queues the attempt on a stream, which may still be opening. It returns nil if it must be a plain request.
func (s *streamer) start(a *streamedAttempt, login login) *stream {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if login != s.login {
		s.retireAll()
		s.login, s.fallsBack = login, false
		s.setWindow(cmp.Or(s.window(), initialWindow))
	}
	if s.fallsBack {
		if len(s.streams) == 0 && time.Now().After(s.refusedUntil) {
			s.streams = append(s.streams, openStream(s))
		}
		return nil
	}
	i := slices.IndexFunc(s.streams, func(st *stream) bool { return !st.isSilent })
	if i < 0 {
		if len(s.streams) < s.maxStreams {
			s.streams = append(s.streams, openStream(s))
		}
		i = len(s.streams) - 1
	}
	s.streams[i].queue(a)
	return s.streams[i]
}

// abandon takes the mutex, and ends the attempt, unless that is a write which the node could still start (rules 27, 28).
func (st *stream) abandon(a *streamedAttempt, reason error, isOverdue bool) {
	st.mutex.Lock()
	defer st.mutex.Unlock()
	if st.attempts[a.request.call] != a {
		return
	}
	isSilent := isOverdue && st.messages == a.messages
	if isSilent || (!st.owedSince.IsZero() && time.Since(st.owedSince) > maxSilence) {
		st.markSilent()
	}
	if a.isSent {
		st.cancel(a)
	} else {
		st.unsent = slices.DeleteFunc(st.unsent, func(each *streamedAttempt) bool { return each == a })
	}
	switch a.err = reason; {
	case !a.isSent || !a.isWrite:
		st.finish(a, nil, reason)
	case isSilent:
		st.fail(errCutOff)
	}
	if isSilent && st.isConnected {
		st.doubtUpgrade()
	}
}

// awaitStop takes the mutex, and returns when an abandoned attempt has ended. If that takes too long, it resets the stream.
func (st *stream) awaitStop(ctx context.Context, a *streamedAttempt, deadline time.Time) {
	left := time.Until(deadline)
	if left/2 > st.pace.neededForRetry() {
		left /= 2 // The rest is for a retry.
	}
	grace, cancel := context.WithTimeout(context.Background(), min(timeoutGrace, left))
	defer cancel()
	st.mutex.Lock()
	cancelGrace := max(minCancelGrace, 2*st.latency)
	st.mutex.Unlock()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(cancelGrace, cancel) })()
	select {
	case <-a.done:
	case <-grace.Done():
		st.mutex.Lock()
		defer st.mutex.Unlock()
		if st.attempts[a.request.call] == a {
			st.fail(errCutOff)
		}
	}
}

// doubtUpgrade finds out, once, whether plain requests work where this upgrade has no answer (rule 23). If the node is
// only busy, trying that with the calls themselves would cost it a handshake for each. It needs the mutex.
func (st *stream) doubtUpgrade() {
	if st.isOpen || st.hasEnded || st.hasWorked || st.isDoubted {
		return
	}
	st.isDoubted = true
	go func(login login) {
		if st.answersPlainly(st.opening, login) {
			st.bypass()
		}
	}(st.login)
}

// bypass takes the mutex. If the stream has still not opened, attempts are plain requests until it does.
func (st *stream) bypass() {
	st.mutex.Lock()
	defer st.mutex.Unlock()
	if st.isOpen || st.hasEnded {
		return
	}
	if st.isNeeded() {
		st.fallsBack = true
		st.setWindow(0)
	}
	st.unsent = nil
	for _, a := range st.attempts {
		st.finish(a, nil, errNoStream)
	}
}

// refuse implements rule 23. It needs the mutex.
func (s *streamer) refuse(r *refusal) {
	memory := refusalMemory
	if r.status == 0 || r.status >= 500 {
		memory = failureMemory
	}
	s.fallsBack, s.refusedUntil = true, time.Now().Add(memory)
	s.setWindow(0)
}

// close closes each stream after its last response.
func (s *streamer) close() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.retireAll()
}

// retireAll needs the mutex.
func (s *streamer) retireAll() {
	for len(s.streams) > 0 {
		s.streams[0].retire()
	}
}

// isAlive reports whether a stream is open and not silent.
func (s *streamer) isAlive() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return slices.ContainsFunc(s.streams, (*stream).works)
}

// isUnresponsive reports whether calls depend on a stream that is silent, or whose upgrade is overdue.
func (s *streamer) isUnresponsive() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return !s.fallsBack && slices.ContainsFunc(s.streams, func(st *stream) bool {
		return st.isSilent || (!st.isOpen && time.Since(st.began) > upgradePatience)
	})
}

// window returns 0 if there is none.
func (s *streamer) window() int { return s.reads.currentLimit() }

func (s *streamer) setWindow(limit int) {
	s.reads.setLimit(limit)
	s.writes.setLimit(limit)
}

func (s *streamer) queueFor(call *call) *queue {
	if call.isStamped() {
		return s.writes
	}
	return s.reads
}

// isCrowded reports whether the node has so many clients that it grants each only a few calls.
func (s *streamer) isCrowded() bool {
	window := s.window()
	return window > 0 && window < crowdedWindow
}

// isFull reports whether an endpoint with this many attempts should leave the next one to another (rule 26).
func (s *streamer) isFull(attempts int) bool {
	window := s.window()
	return window > 0 && attempts >= min(maxTogether, window)
}

// keepsTurn reports whether the endpoint that has got the last attempt should get the next one too (rule 26).
func (s *streamer) keepsTurn(attempts int) bool {
	return !s.wasSentAway.Swap(false) && s.window() > 0 && (s.isCrowded() || !s.isFull(attempts))
}
