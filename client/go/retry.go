package dynamokv

// This file implements docs/clients.md, whose rules the comments cite.

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"
)

const (
	maxRetries = 4
	// How many retries ignore Retry-After at a single endpoint, which may be a load balancer. They count as one retry, so
	// that enough retries and tokens are left to wait out a short outage of all nodes.
	quickRetries = 3
	// How often a write whose stamp was refused is sent again. These do not count as retries.
	maxRestamps = 3
	// An attempt with less time would only replace the last real error with a timeout.
	minAttempt = 50 * time.Millisecond
	// An attempt gets most of a time that is shorter than this. Half would often be too little for a busy node, and each
	// timeout costs a connection.
	shortAttempt = time.Second
)

// A call is what the application asks for. It is sent as a series of attempts.
type call struct {
	method, path string
	query        url.Values
	header       http.Header
	body         []byte
	accepts      func(*response) bool // Whether a response is a success. By default, only a 204 is.
	timeout      time.Duration        // Replaces the client's.
	wait         time.Duration        // The wait_ms of a watch, which does not count toward the timeout.
	lane         laneKind
	preferred    *endpoint // Is tried first, unless it has failed.
	isStreamed   bool      // Whether its attempts use a stream where they can. If send finds a reason against it, it clears this.

	id           string
	deadline     time.Time     // That of the timeout or the context, whichever is earlier.
	waited       time.Duration // Its time in queues so far.
	attempt      int
	turn         uint // Its turn in the lane's queue, until it has entered a window. It is 0 if it did not wait.
	firstSent    time.Time
	maybeApplied bool
	clusterID    string    // Is empty unless the present attempt is routed.
	servedBy     *endpoint // Is nil unless the call has succeeded.

	// Options for the functions that make several calls.
	nonAtomic bool
	leaseWait *time.Duration
	onError   func(error)
}

// isStamped includes a renewal, whose attempts are all first ones, because no key remembers it (rule 3).
func (c *call) isStamped() bool {
	return c.writes() || c.method == http.MethodPatch
}

// writes is false for a renewal, which can be repeated without harm.
func (c *call) writes() bool {
	return c.method == http.MethodPut || c.method == http.MethodPost || c.method == http.MethodDelete
}

// send makes the attempts of a call. Its error is an *Error.
func (c *Client) send(ctx context.Context, call *call) (*response, error) {
	call.id, call.attempt = cmp.Or(call.id, newID()), max(1, call.attempt)
	call.isStreamed = call.isStreamed && c.streams && call.lane == plainLane && len(call.body) <= maxFrameBodyBytes
	lane := c.lanes[call.lane]
	if err := lane.enter(ctx, call, nil); err != nil {
		c.pace.recordFailure(err)
		return nil, call.failedWith(err)
	}
	defer lane.leave()
	call.deadline = within(ctx, time.Now().Add(cmp.Or(call.timeout, c.timeout)))
	margin := min(minAttempt, time.Until(call.deadline)/10)
	lane.addTokens(tokensPerCall)

	var tried, failing []*endpoint // failing has those that returned a node error.
	var refund float64
	var hasMetStall bool
	var last *Error
	for retry, quick, restamps, attempts := 0, 0, 0, 0; ; {
		var to *route
		if c.router != nil && call.lane == plainLane && attempts+restamps == 0 {
			to = c.router.route(call)
		}
		var e *endpoint
		if call.clusterID = ""; to != nil {
			e, call.clusterID = c.pool.use(call, to.endpoint), to.clusterID
		} else {
			e = c.pool.pick(call, tried)
		}
		started := time.Now()
		r, err := c.attempt(ctx, call, e, retry == maxRetries)
		call.deadline = call.deadline.Add(min(call.wait, time.Since(started)))
		isAbandoned := err != nil && (ctx.Err() != nil || err.Code == "client_busy")
		wasSuspect := c.pool.record(call, e, err, isAbandoned)
		fallsBack := to != nil && c.router.finish(to, err, isAbandoned)
		if err == nil || (err.Status != 0 && !err.Retriable) {
			// The call was served, so its earlier errors were those of single nodes, and not of the cluster (rules 7, 8).
			c.pool.blame(failing, e)
			lane.addTokens(refund)
		}
		if err == nil {
			if hasMetStall {
				lane.excuseWaits()
			}
			call.servedBy = e
			return r, nil
		}
		hasMetStall = hasMetStall || (err.Code == "timeout" && e.isStalled())
		isCutOff := errors.Is(err, errCutOff)
		if isCutOff && !e.streamer.isCrowded() {
			call.isStreamed = false // No other call can cut off a plain request (rule 27).
		}
		isRefused := err.Code == "stamp_refused"
		if isRefused && call.attempt == 1 && restamps < maxRestamps && time.Until(call.deadline) > margin {
			restamps++
			continue
		}
		if err.MaybeApplied {
			call.attempt++ // Rule 2.
		}
		call.maybeApplied = (call.maybeApplied || err.MaybeApplied) && !err.settlesAllAttempts()
		attempts++
		if fallsBack && time.Until(call.deadline) > margin && (err.Code != "overloaded" || lane.takeToken()) {
			continue
		}
		// A node's error says more than another node being down. Only a call that was never sent is client_busy.
		if last == nil || (err.Code != "client_busy" && (err.Code != "unreachable" || last.Status == 0)) {
			last = err
		}
		tried = append(slices.DeleteFunc(tried, func(each *endpoint) bool { return each == e }), e)
		hasRetries := retry < maxRetries || isCutOff
		isQuick := len(c.pool.endpoints) == 1 && err.isNodeError() && quick < quickRetries
		pause := c.retryDelay(err, retry, len(tried), isQuick)
		counts := (!isQuick || quick == 0) && !isCutOff
		if isQuick {
			quick++
		}
		if counts {
			retry++
		}
		isFree := !counts || err.isUnavailable() || (wasSuspect && !err.isOverload() && c.pool.hasHealthy(tried))
		if err.Retriable && !isRefused && !isAbandoned && hasRetries &&
			time.Until(call.deadline)-pause > max(margin, c.timeNeeded(call)) && (isFree || lane.takeToken()) {
			if err.isNodeError() && !err.isUnavailable() {
				failing = append(failing, e)
				if !isFree {
					refund++
				}
			}
			// On a busy machine, the pause can take much longer than requested.
			if sleep(ctx, pause); time.Until(call.deadline) > margin {
				continue
			}
		}
		if attempts > 1 {
			last.Message += fmt.Sprintf(" (after %d attempts)", attempts)
		}
		c.pace.recordFailure(err)
		return nil, call.failedWith(last)
	}
}

// failedWith adds to err what the application needs to repeat the call.
func (c *call) failedWith(err *Error) *Error {
	err.MaybeApplied, err.RequestID, err.FirstSent, err.nextAttempt = c.maybeApplied, c.id, c.firstSent, c.attempt
	return err
}

// within returns t, or the context's deadline if that is earlier.
func within(ctx context.Context, t time.Time) time.Time {
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(t) {
		return deadline
	}
	return t
}

// attempt waits for the endpoint's window, stamps a write that no node can have executed yet (rule 3), and sends the
// call once.
func (c *Client) attempt(ctx context.Context, write *call, e *endpoint, isLast bool) (*response, *Error) {
	until := c.attemptEnd(write, time.Now(), isLast)
	if write.isStreamed {
		var err *Error
		if until, err = c.enterWindow(ctx, write, e, isLast); err != nil {
			return nil, err
		}
		defer e.streamer.queueFor(write).leave()
	}
	if write.isStamped() && write.attempt == 1 {
		for i := 0; i < 2 && c.clock.needsSample(); i++ {
			ask := &call{method: http.MethodGet, path: "/v1/time", accepts: isOK, lane: write.lane, clusterID: write.clusterID,
				isStreamed: write.isStreamed}
			_, err := c.exchange(ctx, ask, e, until)
			until = c.attemptEnd(write, time.Now(), isLast)
			// A retriable error would have hit the write too. After any other, such as a proxy's refusal, it goes ahead.
			if err != nil && err.Retriable {
				return nil, err
			} else if err != nil {
				break
			}
		}
		write.firstSent = c.clock.now()
	}
	return c.exchange(ctx, write, e, until)
}

// attemptEnd returns when an attempt that begins at start is given up (rules 5, 27 and 29).
func (c *Client) attemptEnd(call *call, start time.Time, isLast bool) time.Time {
	left := max(call.deadline.Sub(start), time.Millisecond)
	share := max(min(left, minAttempt), min(left*3/4, shortAttempt), left/2)
	if isLast || left-share < c.timeNeeded(call) {
		share = left
	}
	if call.isStreamed {
		share = min(share, left/10*9)
	}
	return start.Add(share)
}

// timeNeeded returns the least time for which a retry is worth sending (rule 29).
func (c *Client) timeNeeded(call *call) time.Duration {
	if !call.isStreamed {
		return 0
	}
	return c.pace.neededForRetry()
}

// enterWindow implements rule 24, and returns when the attempt is given up. Unless it fails, the call must leave the
// window. The attempt begins with the endpoint's last answer during the wait, and the call's timeout stands still until
// then. So a busy node takes none of its time, and a frozen one no more than it would without a window.
func (c *Client) enterWindow(ctx context.Context, call *call, e *endpoint, isLast bool) (time.Time, *Error) {
	start := time.Now()
	until := func() time.Time {
		if answered := e.lastAnswer(); answered.After(start) {
			call.deadline, start = within(ctx, call.deadline.Add(answered.Sub(start))), answered
		}
		return c.attemptEnd(call, start, isLast)
	}
	entered, window := start, e.streamer.queueFor(call)
	err := window.enter(ctx, call, until)
	end := until()
	if call.turn = 0; err == nil {
		_, hasDeadline := ctx.Deadline()
		switch {
		case isTooLate(start, end):
			err = e.timeoutError()
		case hasDeadline && start != entered && e.streamer.isCrowded() && time.Until(call.deadline) < c.pace.needed():
			err = staleError()
		default:
			return end, nil
		}
		window.leave()
	}
	// A call that has gone stale at a frozen node still has time for another.
	if errors.Is(err, errExpired) || (errors.Is(err, errStale) && e.isStalled()) {
		err = e.timeoutError()
	}
	return end, err
}

// retryDelay implements rule 6. tried is the number of endpoints that the call has used.
func (c *Client) retryDelay(err *Error, retry, tried int, isQuick bool) time.Duration {
	hasUntried := tried < len(c.pool.endpoints)
	switch {
	case errors.Is(err, errCutOff) || (hasUntried && err.isUnavailable()):
		return 0
	case hasUntried || isQuick:
		return backoff(retry)
	}
	return max(backoff(retry), err.retryAfter)
}

// isUnavailable reports whether nothing listens or the node is in no ring, so the attempt put no load on the cluster.
func (e *Error) isUnavailable() bool {
	return e.Code == "unreachable" || (e.Code == "no_ring" && !e.MaybeApplied)
}

func (e *Error) isOverload() bool {
	return e.Code == "overloaded" || e.Status == http.StatusTooManyRequests
}

// isNodeError reports whether the error may be that of one node, such as one without peers. It may just as well be that
// of the whole cluster.
func (e *Error) isNodeError() bool { return e.Status >= 500 && !e.isOverload() }

// settlesAllAttempts reports whether no attempt of the write was or will be applied (rule 9).
func (e *Error) settlesAllAttempts() bool {
	return e.ETag != "" || e.Code == "value_too_large" || e.Code == "batch_too_large"
}

// A clock estimates cluster time. A node reads its time between the sending of a request and the arrival of the
// response, which bounds it from both sides. The estimate moves only as far as those bounds require, so a slow response
// does not spoil it.
type clock struct {
	mutex       sync.Mutex
	cluster     time.Time // The estimate for the local time sampled.
	sampled     time.Time
	isConfirmed bool
}

// A response that took longer is not trusted on its own.
const maxClockError = 50 * time.Millisecond

// now returns the zero time before the first sample.
func (c *clock) now() time.Time {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.sampled.IsZero() {
		return time.Time{}
	}
	return c.cluster.Add(time.Since(c.sampled))
}

func (c *clock) needsSample() bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return !c.isConfirmed || !c.isFresh()
}

func (c *clock) record(reported, sent time.Time) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	now := time.Now()
	c.cluster = later(c.cluster.Add(now.Sub(c.sampled)), reported)
	if latest := reported.Add(now.Sub(sent) + time.Millisecond); c.cluster.After(latest) {
		c.cluster = latest
	}
	c.isConfirmed = c.isFresh() || now.Sub(sent) <= maxClockError
	c.sampled = now
}

// isFresh consults the wall clock too, because the monotonic one stands still while the machine is suspended.
func (c *clock) isFresh() bool {
	age := time.Since(c.sampled)
	return age < time.Minute && time.Since(c.sampled.Round(0)) < age+maxClockError
}

// backoff is exponential with full jitter, so that clients do not retry in lockstep.
func backoff(retry int) time.Duration {
	return rand.N(min(time.Second, 20*time.Millisecond<<min(retry, 6)))
}

// sleep returns early if ctx ends, in which case the next request fails without being sent.
func sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

func newID() string {
	var id [16]byte
	if _, err := cryptorand.Read(id[:]); err != nil {
		panic(err)
	}
	return hex.EncodeToString(id[:])
}
