package dynamokv

// This file implements docs/reference/client-contract.md, whose rules the comments cite.

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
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

	id           string
	attempt      int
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
	lane := c.lanes[call.lane]
	if err := lane.enter(ctx, call); err != nil {
		return nil, call.failedWith(err)
	}
	defer lane.leave()
	timeout := cmp.Or(call.timeout, c.timeout)
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	deadline, margin := time.Now().Add(timeout), min(minAttempt, timeout/10)
	lane.addTokens(tokensPerCall)

	var tried, failing []*endpoint // failing has those that returned a node error.
	var refund float64
	var last *Error
	for retry, quick, restamps, attempts := 0, 0, 0, 0; ; {
		var to *route
		if c.router != nil && call.lane == plainLane && attempts+restamps == 0 {
			to = c.router.route(call)
		}
		var e *endpoint
		if call.clusterID = ""; to != nil {
			e, call.clusterID = c.pool.use(to.endpoint), to.clusterID
		} else {
			e = c.pool.pick(call.preferred, tried)
		}
		started := time.Now()
		r, err := c.attempt(ctx, call, e, deadline, retry == maxRetries)
		deadline = deadline.Add(min(call.wait, time.Since(started)))
		wasSuspect := c.pool.record(e, err, ctx.Err() != nil)
		fallsBack := to != nil && c.router.finish(to, err, ctx.Err() != nil)
		if err == nil || (err.Status != 0 && !err.Retriable) {
			// The call was served, so its earlier errors were those of single nodes, and not of the cluster (rules 7, 8).
			c.pool.blame(failing, e)
			lane.addTokens(refund)
		}
		if err == nil {
			call.servedBy = e
			return r, nil
		}
		isRefused := err.Code == "stamp_refused"
		if isRefused && call.attempt == 1 && restamps < maxRestamps && time.Until(deadline) > margin {
			restamps++
			continue
		}
		if err.MaybeApplied {
			call.attempt++ // Rule 2.
		}
		call.maybeApplied = (call.maybeApplied || err.MaybeApplied) && !err.settlesAllAttempts()
		attempts++
		if fallsBack && time.Until(deadline) > margin && (err.Code != "overloaded" || lane.takeToken()) {
			continue
		}
		// A node's error says more than another node being down.
		if err.Code != "unreachable" || last == nil || last.Status == 0 {
			last = err
		}
		tried = append(slices.DeleteFunc(tried, func(each *endpoint) bool { return each == e }), e)
		hasRetries := retry < maxRetries
		isQuick := len(c.pool.endpoints) == 1 && err.isNodeError() && quick < quickRetries
		pause := c.retryDelay(err, retry, len(tried), isQuick)
		counts := !isQuick || quick == 0
		if isQuick {
			quick++
		}
		if counts {
			retry++
		}
		isFree := !counts || err.isUnavailable() || (wasSuspect && !err.isOverload() && c.pool.hasHealthy(tried))
		if err.Retriable && !isRefused && ctx.Err() == nil && hasRetries &&
			time.Until(deadline)-pause > margin && (isFree || lane.takeToken()) {
			if err.isNodeError() && !err.isUnavailable() {
				failing = append(failing, e)
				if !isFree {
					refund++
				}
			}
			// On a busy machine, the pause can take much longer than requested.
			if sleep(ctx, pause); time.Until(deadline) > margin {
				continue
			}
		}
		if attempts > 1 {
			last.Message += fmt.Sprintf(" (after %d attempts)", attempts)
		}
		return nil, call.failedWith(last)
	}
}

// failedWith adds to err what the application needs to repeat the call.
func (c *call) failedWith(err *Error) *Error {
	err.MaybeApplied, err.RequestID, err.FirstSent, err.nextAttempt = c.maybeApplied, c.id, c.firstSent, c.attempt
	return err
}

// attempt stamps a write that no node can have executed yet (rule 3), and sends the call once.
func (c *Client) attempt(ctx context.Context, write *call, e *endpoint, deadline time.Time, isLast bool) (*response, *Error) {
	share := func() time.Duration {
		left := max(time.Until(deadline), time.Millisecond)
		if isLast {
			return left
		}
		return max(min(left, minAttempt), min(left*3/4, shortAttempt), left/2)
	}
	if write.isStamped() && write.attempt == 1 {
		for i := 0; i < 2 && c.clock.needsSample(); i++ {
			ask := &call{method: http.MethodGet, path: "/v1/time", accepts: isOK, lane: write.lane, clusterID: write.clusterID}
			_, err := c.exchange(ctx, ask, e, share())
			// A retriable error would have hit the write too. After any other, such as a proxy's refusal, it goes ahead.
			if err != nil && err.Retriable {
				return nil, err
			} else if err != nil {
				break
			}
		}
		write.firstSent = c.clock.now()
	}
	return c.exchange(ctx, write, e, share())
}

// retryDelay implements rule 6. tried is the number of endpoints that the call has used.
func (c *Client) retryDelay(err *Error, retry, tried int, isQuick bool) time.Duration {
	hasUntried := tried < len(c.pool.endpoints)
	switch {
	case hasUntried && err.isUnavailable():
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

type endpoint struct {
	url        string
	transports [laneCount]*http.Transport // An address from the routing table has only that of the plain lane.
	responses  atomic.Uint64

	// The pool's mutex guards these.
	failures int // Since it has last served a call.
	isSilent bool
	coolDown time.Time
	inFlight int
}

func (e *endpoint) closeIdleConnections() {
	for _, transport := range e.transports {
		if transport != nil {
			transport.CloseIdleConnections()
		}
	}
}

// A pool tracks the health of a client's endpoints (rule 7).
type pool struct {
	endpoints []*endpoint
	mutex     sync.Mutex
	next      int
}

// pick chooses the endpoint of an attempt, whose result must be recorded. tried is ordered from oldest to newest. An
// endpoint in cooldown is still used if no other is left, so that no call fails because of this bookkeeping.
func (p *pool) pick(preferred *endpoint, tried []*endpoint) *endpoint {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	now := time.Now()
	rank := func(e *endpoint) int {
		switch i := slices.Index(tried, e); {
		case i >= 0 && e.isSilent:
			return 3 + len(tried) + i
		case i >= 0:
			return 3 + i
		case e.failures == 0 && e == preferred:
			return -1
		case e.failures == 0 || (e.inFlight == 0 && now.After(e.coolDown)):
			return 0
		case !e.isSilent:
			return 1
		}
		return 2
	}
	p.next = (p.next + 1) % len(p.endpoints)
	e := slices.MinFunc(slices.Concat(p.endpoints[p.next:], p.endpoints[:p.next]),
		func(a, b *endpoint) int { return rank(a) - rank(b) })
	e.inFlight++
	if e.failures > 0 {
		// Keeps other calls away until this one has been served elsewhere, and can blame the endpoint.
		e.coolDown = later(e.coolDown, now.Add(500*time.Millisecond))
	}
	return e
}

// use takes the place of pick for an attempt that is routed.
func (p *pool) use(e *endpoint) *endpoint {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	e.inFlight++
	return e
}

// record ends an attempt, and reports whether the endpoint had already been singled out.
func (p *pool) record(e *endpoint, err *Error, isAbandoned bool) bool {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	wasSuspect := e.failures > 0
	e.inFlight--
	switch {
	case err != nil && err.Status == 0 && (isAbandoned || !err.Retriable):
		// The caller has ended the attempt, which says nothing about the endpoint.
	case err != nil && (err.Status == 0 || err.isUnavailable()):
		e.markDown(err.Code == "timeout")
	case err != nil && err.isNodeError():
		e.isSilent = false
	default:
		e.failures, e.isSilent = 0, false
	}
	return wasSuspect
}

func (p *pool) blame(failing []*endpoint, servedBy *endpoint) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for _, e := range failing {
		if e != servedBy {
			e.markDown(false)
		}
	}
}

func (e *endpoint) markDown(isSilent bool) {
	e.coolDown = time.Now().Add(min(10*time.Second, 200*time.Millisecond<<min(e.failures, 6)))
	e.failures++
	e.isSilent = isSilent
}

// hasHealthy reports whether a retry can go to an endpoint that is not suspect. If all are, the cluster may be
// overloaded, and no retry is free.
func (p *pool) hasHealthy(tried []*endpoint) bool {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	return slices.ContainsFunc(p.endpoints, func(e *endpoint) bool { return e.failures == 0 && !slices.Contains(tried, e) })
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
