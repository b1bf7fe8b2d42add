package dynamokv

// This file implements rules 11 and 25 of docs/clients.md.

import (
	"container/list"
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	queueTimeout = 30 * time.Second
	// The queue stands if its oldest call is this much older than its newest. A younger call is fresh.
	standing = 100 * time.Millisecond
	// In a standing queue, one of this many turns still goes to the oldest call, so that none starves.
	oldestEvery = 4
	// How long the queue remembers that a call has given up, or was stale.
	patienceMemory = time.Second
	// How often the queue looks again while it keeps a slot free, because time alone ends a call's lateness.
	recheckEvery = 100 * time.Millisecond
)

// These are the causes of a client_busy.
var (
	errExpired = errors.New("the attempt's time has passed")
	errStale   = errors.New("too little of its time was left")
)

// A queue limits the calls in flight, for a lane or for an endpoint's window.
type queue struct {
	limit atomic.Int32 // It is 0 for no limit, and changes only with the mutex.

	mutex       sync.Mutex
	waiting     list.List      // Of *waiter, oldest first.
	independent list.List      // Those that may overtake, which have no deadline, and found no write to their key waiting.
	writes      map[string]int // How many of the waiting calls write each key.
	recheck     *time.Timer    // It is nil unless one is pending.
	running     int
	turns       uint
	gaveUp      time.Time     // When a call last gave up in the queue.
	patience    time.Duration // How long that call had waited.
	dropped     time.Time     // When a call was last stale.
	excused     time.Time     // No call that has arrived before this is stale.
}

// newQueue takes 0 for no limit.
func newQueue(limit int) *queue {
	q := &queue{writes: map[string]int{}}
	q.setLimit(limit)
	return q
}

func (q *queue) currentLimit() int { return int(q.limit.Load()) }

func (q *queue) setLimit(limit int) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.limit.Store(int32(min(limit, math.MaxInt32)))
	q.admit()
}

// excuseWaits keeps the calls that are waiting now from being stale. A frozen node has held them up, and no overload.
func (q *queue) excuseWaits() {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.excused = time.Now()
}

type waiter struct {
	place            *list.Element // It is nil once the call has its turn.
	turn             chan struct{} // It is closed then.
	independentPlace *list.Element // It is nil if the call may not overtake.
	key              string        // Its bucket and key, if it has one.
	writtenKey       string        // The bucket and the key that it writes or renews, or else empty.
	since            time.Time
	waited           time.Duration // Before it came to this queue.
	deadline         time.Time     // That of its context, or zero.
	isStale          bool          // Whether its turn has come without a slot.
	isExcused        bool
	turns            uint // How many the queue had given when the call arrived, or once it has its turn, by then.
	earlierTurn      uint // Its turn in the queue before this one, or 0.
}

// enter waits for the call's turn. Unless it fails, the call must leave. If there is an expiry, which may move to a later
// time, the wait ends then with errExpired as its cause.
func (q *queue) enter(ctx context.Context, call *call, expiry func() time.Time) *Error {
	w := q.add(ctx, call)
	if w == nil {
		return nil
	}
	tooLong := w.since.Add(queueTimeout - call.waited)
	timeLeft := func() time.Duration {
		if expiry == nil {
			return time.Until(tooLong)
		}
		return min(time.Until(tooLong), time.Until(expiry()))
	}
	timer := time.NewTimer(timeLeft())
	defer timer.Stop()
	for {
		select {
		case <-w.turn:
			if w.isStale {
				return staleError()
			}
			if call.turn = w.turns; !w.isExcused {
				call.waited += time.Since(w.since)
			}
			return nil
		case <-timer.C:
			if left := timeLeft(); left > 0 {
				timer.Reset(left)
				continue
			}
			q.giveUp(w)
			if time.Now().Before(tooLong) {
				return busy(errExpired, "%v", errExpired)
			}
			return busy(nil, "the call was not sent within %v, because %d others were in flight; "+
				"make fewer concurrent calls, or raise MaxConcurrency if the nodes have time to spare", queueTimeout, q.currentLimit())
		case <-ctx.Done():
			q.giveUp(w)
			return contextError(ctx, "the call was sent")
		}
	}
}

func staleError() *Error {
	return busy(errStale, "the call was not sent, because it had waited for others until %v", errStale)
}

func busy(cause error, format string, args ...any) *Error {
	err := failure("client_busy", format, args...)
	err.Retriable, err.cause = true, cause
	return err
}

// add returns nil if the call need not wait.
func (q *queue) add(ctx context.Context, call *call) *waiter {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if q.hasRoom() && q.waiting.Len() == 0 {
		q.running++
		return nil
	}
	w := &waiter{turn: make(chan struct{}), since: time.Now(), waited: call.waited, turns: q.turns, earlierTurn: call.turn}
	w.deadline, _ = ctx.Deadline()
	// A call without a key, such as a listing, can read any key, so it never overtakes.
	if names := pathOfKey.FindStringSubmatch(call.path); names != nil {
		key := names[1] + "/" + names[2]
		w.key = key
		if q.writes[key] == 0 && w.deadline.IsZero() {
			w.independentPlace = q.independent.PushBack(w)
		}
		if call.isStamped() {
			w.writtenKey = key
			q.writes[key]++
		}
	}
	w.place = q.waiting.PushBack(w)
	q.restoreOrder(w)
	q.admit()
	return w
}

// restoreOrder needs the mutex. Calls that have left one queue together run in any order, so a new waiter may belong
// before others. Those for a key that it writes must then not overtake it.
func (q *queue) restoreOrder(w *waiter) {
	for before := w.place.Prev(); w.earlierTurn > 0 && before != nil; before = w.place.Prev() {
		other := before.Value.(*waiter)
		if other.earlierTurn < w.earlierTurn {
			return
		}
		if other.key == w.writtenKey && other.independentPlace != nil {
			q.independent.Remove(other.independentPlace)
			other.independentPlace = nil
		}
		q.waiting.MoveBefore(w.place, before)
	}
}

func (q *queue) giveUp(w *waiter) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.gaveUp, q.patience = time.Now(), time.Since(w.since)
	if w.place != nil {
		q.remove(w)
		return
	}
	// Its turn has come at the same time.
	if !w.isStale {
		q.running--
		q.admit()
	}
}

func (q *queue) leave() {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.running--
	q.admit()
}

// remove needs the mutex.
func (q *queue) remove(w *waiter) {
	q.waiting.Remove(w.place)
	w.place = nil
	if w.independentPlace != nil {
		q.independent.Remove(w.independentPlace)
	}
	if q.writes[w.writtenKey] > 1 {
		q.writes[w.writtenKey]--
	} else {
		delete(q.writes, w.writtenKey)
	}
}

func (q *queue) admitAgain() {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.recheck = nil
	q.admit()
}

// hasRoom needs the mutex.
func (q *queue) hasRoom() bool {
	limit := q.currentLimit()
	return limit == 0 || q.running < limit
}

// admit needs the mutex.
func (q *queue) admit() {
	for q.hasRoom() && q.waiting.Len() > 0 {
		w := q.next()
		if w == nil {
			if q.recheck == nil {
				q.recheck = time.AfterFunc(recheckEvery, q.admitAgain)
			}
			return
		}
		w.isExcused = w.since.Before(q.excused)
		if w.isStale = q.isStale(w); w.isStale {
			q.dropped = time.Now()
		} else {
			q.running++
			q.turns++
		}
		q.remove(w)
		w.turns = q.turns
		close(w.turn)
	}
}

// isStale reports whether the call should leave its turn to a fresher one. It may wait for half of its time, which
// absorbs a pause, and for a quarter once the overload has proved to last.
func (q *queue) isStale(w *waiter) bool {
	if w.deadline.IsZero() || w.isExcused || q.waiting.Back().Value.(*waiter).since.Sub(w.since) < standing {
		return false
	}
	maxWait := (w.waited + w.deadline.Sub(w.since)) / 2
	if time.Since(q.dropped) < patienceMemory {
		maxWait /= 2
	}
	return w.waited+time.Since(w.since) > maxWait
}

// next returns nil if the slot should stay free for now.
func (q *queue) next() *waiter {
	oldest := q.waiting.Front().Value.(*waiter)
	// The other rules only guess what a deadline tells.
	if q.independent.Len() == 0 || !oldest.deadline.IsZero() {
		return oldest
	}
	newest := q.independent.Back().Value.(*waiter)
	overtakes := time.Since(oldest.since) < queueTimeout/2 && time.Since(newest.since) < standing &&
		newest.turns != oldest.turns && q.turns%oldestEvery != 0
	switch {
	case q.currentLimit() == 1 || newest.since.Sub(oldest.since) < standing:
		// In a single burst, no call has more time left than the oldest.
		return oldest
	case overtakes && !q.isLate(newest):
		return newest
	case !q.isLate(oldest):
		return oldest
	case !q.isLate(newest) || q.running == 0:
		return newest
	}
	return nil
}

// isLate reports whether the call will probably be canceled soon. If it were in flight then, it would take its
// connection along.
func (q *queue) isLate(w *waiter) bool {
	waited := time.Since(w.since)
	return time.Since(q.gaveUp) < patienceMemory && waited > q.patience/2 && waited < q.patience*2
}

// contextError describes a context that has ended before the event.
func contextError(ctx context.Context, event string) *Error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return &Error{Code: "aborted", Message: "canceled by the caller", cause: ctx.Err()}
	}
	return &Error{Code: "timeout", Message: "the context's deadline passed before " + event, Retriable: true, cause: ctx.Err()}
}
