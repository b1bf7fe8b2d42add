package dynamokv

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

type endpoint struct {
	url        string
	transports [laneCount]*http.Transport // An address from the routing table has only that of the plain lane.
	streamer   *streamer
	answered   atomic.Int64 // When it has last responded, in nanoseconds since the epoch below.

	// The pool's mutex guards these.
	failures int // Since it has last served a call.
	isSilent bool
	coolDown time.Time
	inFlight int
	streamed int // Those of the attempts in flight that are meant for its stream.
}

// Unlike Unix time, the time since this one is monotonic.
var epoch = time.Now()

// newEndpoint leaves the transports to its caller.
func (c *Client) newEndpoint(url string) *endpoint {
	s := &streamer{url: url, maxStreams: 1, caFile: c.caFile, burst: &c.burst, pace: &c.pace}
	s.reads, s.writes = newQueue(initialWindow), newQueue(initialWindow)
	e := &endpoint{url: url, streamer: s}
	s.answersPlainly = e.answersPlainly
	return e
}

// answersPlainly reports whether a plain request gets any response.
func (e *endpoint) answersPlainly(ctx context.Context, login login) bool {
	_, _, err := e.roundTrip(ctx, &call{method: http.MethodHead}, "/v1/time", login, time.Now().Add(openTimeout))
	return err == nil
}

func (e *endpoint) recordAnswer() { e.answered.Store(int64(time.Since(epoch))) }

func (e *endpoint) lastAnswer() time.Time { return epoch.Add(time.Duration(e.answered.Load())) }

func (e *endpoint) isUnusuallySilent() bool {
	return e.streamer.pace.isUnusual(time.Since(e.lastAnswer()))
}

// isStalled reports whether the endpoint may be frozen, and has been for long enough to make a queue stand.
func (e *endpoint) isStalled() bool {
	return time.Since(e.lastAnswer()) > standing && e.isUnusuallySilent()
}

func (e *endpoint) close() {
	e.closeIdleConnections()
	e.streamer.close()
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
	next      int // Plain requests take turns at the endpoints.
	current   int // Streamed ones stay with this one for as long as rule 26 says.
}

// pick chooses the endpoint of an attempt, whose result must be recorded. tried is ordered from oldest to newest. An
// endpoint in cooldown is still used if no other is left, so that no call fails because of this bookkeeping.
func (p *pool) pick(call *call, tried []*endpoint) *endpoint {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	now := time.Now()
	turn, keepsTurn := &p.next, false
	if call.isStreamed && len(tried) == 0 {
		e := p.endpoints[p.current]
		turn, keepsTurn = &p.current, e.streamer.keepsTurn(e.streamed) && e.failures == 0
	}
	rank := func(e *endpoint) int {
		switch i := slices.Index(tried, e); {
		case i >= 0 && e.isSilent:
			return 4 + len(tried) + i
		case i >= 0:
			return 4 + i
		case e.failures == 0 && e == call.preferred:
			return -1
		case e.failures == 0 && call.isStreamed && e.streamer.isFull(e.streamed):
			return 1
		case e.failures == 0 || (e.inFlight == 0 && now.After(e.coolDown)):
			return 0
		case !e.isSilent || (call.isStreamed && e.streamer.isAlive()):
			return 2
		}
		return 3
	}
	e := p.endpoints[*turn]
	if !keepsTurn {
		*turn = (*turn + 1) % len(p.endpoints)
		e = slices.MinFunc(slices.Concat(p.endpoints[*turn:], p.endpoints[:*turn]),
			func(a, b *endpoint) int { return rank(a) - rank(b) })
		if turn == &p.current {
			p.current = slices.Index(p.endpoints, e)
		}
	}
	e.count(call, 1)
	if e.failures > 0 {
		// Keeps other calls away until this one has been served elsewhere, and can blame the endpoint.
		e.coolDown = later(e.coolDown, now.Add(500*time.Millisecond))
	}
	return e
}

// use takes the place of pick for an attempt that is routed.
func (p *pool) use(call *call, e *endpoint) *endpoint {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	e.count(call, 1)
	return e
}

// count needs the pool's mutex.
func (e *endpoint) count(call *call, attempts int) {
	e.inFlight += attempts
	if call.isStreamed {
		e.streamed += attempts
	}
}

// record ends an attempt, and reports whether the endpoint had already been singled out.
func (p *pool) record(call *call, e *endpoint, err *Error, isAbandoned bool) bool {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	wasSuspect := e.failures > 0
	e.count(call, -1)
	switch {
	case isAbandoned && err.Status == 0 && e.isStalled() && e.streamer.isUnresponsive():
		// Callers that cancel early would never let an attempt time out at a frozen node.
		e.markDown(true)
	case err != nil && err.Status == 0 && (isAbandoned || !err.Retriable):
		// The caller has ended the attempt, which says nothing about the endpoint.
	case err != nil && err.Code == "timeout" && call.isStreamed && !e.isUnusuallySilent():
		// The cluster is busy. Another endpoint would be no faster, and would cost a handshake.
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
