package dynamokv

import (
	"errors"
	"sync"
	"time"
)

// How long after the last answer its latency still says something about the cluster.
const paceMemory = 10 * time.Second

// How long after it has dropped a stale call a client counts the cluster as overloaded.
const overloadMemory = 2 * time.Second

// A pace is the recent latency of the attempts that were served on a client's streams (rule 29). It tells a busy cluster,
// in which a timeout and a retry only add to the load, from a frozen node, which they get around.
type pace struct {
	mutex   sync.Mutex
	latency time.Duration
	sampled time.Time
	dropped time.Time // When a call was last failed as stale.
}

func (p *pace) record(sent time.Time) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	now := time.Now()
	if now.Sub(p.sampled) > paceMemory {
		p.latency = 0
	}
	p.latency, p.sampled = p.latency+(now.Sub(sent)-p.latency)/4, now
}

// needed returns the time with which an attempt is likely to be served, or 0 if that is not known.
func (p *pace) needed() time.Duration {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if time.Since(p.sampled) > paceMemory {
		return 0
	}
	return 2 * p.latency
}

// recordFailure notes whether a call has failed because of an overload.
func (p *pace) recordFailure(err *Error) {
	if errors.Is(err, errStale) {
		p.mutex.Lock()
		defer p.mutex.Unlock()
		p.dropped = time.Now()
	}
}

// neededForRetry is like needed, but 0 unless an overload is already failing calls. Slow responses alone may be those of
// one node that is about to freeze, and its calls must keep the time to go elsewhere.
func (p *pace) neededForRetry() time.Duration {
	p.mutex.Lock()
	isOverloaded := time.Since(p.dropped) < overloadMemory
	p.mutex.Unlock()
	if !isOverloaded {
		return 0
	}
	return p.needed()
}

// isTooLate reports whether an attempt has spent so much of its time unsent that it would probably time out (rule 24). A
// write would then take its stream along.
func isTooLate(start, until time.Time) bool {
	waited := time.Since(start)
	return waited > standing && time.Until(until) < min(waited, 2*timeoutGrace)
}

// isUnusual reports whether a silence of this length says more than that the cluster is busy.
func (p *pace) isUnusual(silence time.Duration) bool { return silence > 2*p.needed() }
