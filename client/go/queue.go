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
)

// A queue limits the calls in flight.
type queue struct {
	limit int // It is 0 for no limit.

	mutex    sync.Mutex
	waiting  list.List // Of *waiter, oldest first.
	running  int
	turns    uint
	gaveUp   time.Time     // When a call last gave up in the queue.
	patience time.Duration // How long that call had waited.
}

type waiter struct {
	place *list.Element // It is nil once the call has its turn.
	turn  chan struct{} // It is closed then.
	since time.Time
	turns uint // How many the queue had given when the call arrived. Calls that were queued at once share it.
}

// enter waits for the call's turn. Unless it fails, the call must leave.
func (q *queue) enter(ctx context.Context) *Error {
	w := q.add()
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
func (q *queue) add() *waiter {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if q.limit == 0 || (q.running < q.limit && q.waiting.Len() == 0) {
		q.running++
		return nil
	}
	w := &waiter{turn: make(chan struct{}), since: time.Now(), turns: q.turns}
	w.place = q.waiting.PushBack(w)
	q.admit()
	return w
}

func (q *queue) giveUp(w *waiter) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.gaveUp, q.patience = time.Now(), time.Since(w.since)
	if w.place != nil {
		q.waiting.Remove(w.place)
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

// admit needs the mutex.
func (q *queue) admit() {
	for q.running < q.limit && q.waiting.Len() > 0 {
		w := q.next()
		if w == nil {
			return
		}
		q.waiting.Remove(w.place)
		w.place = nil
		q.running++
		q.turns++
		close(w.turn)
	}
}

// next returns nil if the slot should stay free until another call arrives or ends.
func (q *queue) next() *waiter {
	oldest, newest := q.waiting.Front().Value.(*waiter), q.waiting.Back().Value.(*waiter)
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
