package dynamokv

// This file implements rule 11 of docs/reference/client-contract.md.

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"
)

const (
	queueTimeout = 30 * time.Second
	// The queue stands if its oldest call is this much older than its newest. A younger call is fresh.
	standing = 100 * time.Millisecond
	// In a standing queue, one of this many turns still goes to the oldest call, so that none starves.
	oldestEvery = 4
	// How long the queue remembers that a call has given up.
	patienceMemory = time.Second
	// How often the queue looks again while it keeps a slot free, because time alone ends a call's lateness.
	recheckEvery = 100 * time.Millisecond
)

// A queue limits the calls in flight.
type queue struct {
	limit int // It is 0 for no limit.

	mutex       sync.Mutex
	waiting     list.List      // Of *waiter, oldest first.
	independent list.List      // Those that may overtake, because no write to their key was waiting when they arrived.
	writes      map[string]int // How many of the waiting calls write each key.
	recheck     *time.Timer    // It is nil unless one is pending.
	running     int
	turns       uint
	gaveUp      time.Time     // When a call last gave up in the queue.
	patience    time.Duration // How long that call had waited.
}

type waiter struct {
	place            *list.Element // It is nil once the call has its turn.
	turn             chan struct{} // It is closed then.
	independentPlace *list.Element // It is nil if the call may not overtake.
	writtenKey       string        // The bucket and the key that it writes or renews, or else empty.
	since            time.Time
	turns            uint // How many the queue had given when the call arrived. Calls that were queued at once share it.
}

// enter waits for the call's turn. Unless it fails, the call must leave.
func (q *queue) enter(ctx context.Context, call *call) *Error {
	w := q.add(call)
	if w == nil {
		return nil
	}
	timer := time.NewTimer(queueTimeout)
	defer timer.Stop()
	select {
	case <-w.turn:
		return nil
	case <-timer.C:
		q.giveUp(w)
		busy := failure("client_busy", "the call was not sent within %v, because %d others were in flight; "+
			"make fewer concurrent calls, or raise MaxConcurrency", queueTimeout, q.limit)
		busy.Retriable = true
		return busy
	case <-ctx.Done():
		q.giveUp(w)
		return contextError(ctx, "the call was sent")
	}
}

// add returns nil if the call need not wait.
func (q *queue) add(call *call) *waiter {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if q.limit == 0 || (q.running < q.limit && q.waiting.Len() == 0) {
		q.running++
		return nil
	}
	w := &waiter{turn: make(chan struct{}), since: time.Now(), turns: q.turns}
	// A call without a key, such as a listing, can read any key, so it never overtakes.
	if names := pathOfKey.FindStringSubmatch(call.path); names != nil {
		key := names[1] + "/" + names[2]
		if q.writes[key] == 0 {
			w.independentPlace = q.independent.PushBack(w)
		}
		if call.isStamped() {
			w.writtenKey = key
			q.writes[key]++
		}
	}
	w.place = q.waiting.PushBack(w)
	q.admit()
	return w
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
	q.running--
	q.admit()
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

// admit needs the mutex.
func (q *queue) admit() {
	for q.running < q.limit && q.waiting.Len() > 0 {
		w := q.next()
		if w == nil {
			if q.recheck == nil {
				q.recheck = time.AfterFunc(recheckEvery, q.admitAgain)
			}
			return
		}
		q.remove(w)
		q.running++
		q.turns++
		close(w.turn)
	}
}

// next returns nil if the slot should stay free for now.
func (q *queue) next() *waiter {
	oldest := q.waiting.Front().Value.(*waiter)
	if q.independent.Len() == 0 {
		return oldest
	}
	newest := q.independent.Back().Value.(*waiter)
	overtakes := time.Since(oldest.since) < queueTimeout/2 && time.Since(newest.since) < standing &&
		newest.turns != oldest.turns && q.turns%oldestEvery != 0
	switch {
	case q.limit == 1 || newest.since.Sub(oldest.since) < standing:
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
