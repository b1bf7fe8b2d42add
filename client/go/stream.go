package dynamokv

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// It covers the upgrade and the first window too, for which a busy node may check a password.
	openTimeout = 10 * time.Second
	// A silent stream is kept this long. If its node was only slow, that saves a handshake.
	silentTimeout = 5 * time.Second
)

var errClosed = errors.New("the stream was closed")

// A stream carries many attempts on one socket. It has one goroutine that opens and reads, and one that writes. Its
// other methods need the streamer's mutex, unless they say that they take it.
type stream struct {
	*streamer
	opening     context.Context // It ends with the stream.
	stopOpening context.CancelFunc
	wake        chan struct{} // It tells the writer to look for frames, and is closed when the stream ends.
	idle        *time.Timer
	began       time.Time

	socket      *socket // It is nil until the upgrade has succeeded.
	isConnected bool
	isDoubted   bool
	isOpen      bool // Whether the first window has come.
	isSilent    bool // An attempt has timed out, and nothing has come since it was sent.
	isRetired   bool // It takes no new attempts, and closes after the last.
	hasEnded    bool
	granted     int           // Its latest window.
	latency     time.Duration // Smoothed. Unlike the pace, it starts with the time that the stream took to open.
	lastCall    uint32
	lastActive  time.Time
	owedSince   time.Time                   // When it first sent a request after the last message that it has received, or zero.
	messages    uint64                      // How many it has received.
	attempts    map[uint32]*streamedAttempt // Those that have not ended, by their number.
	unsent      []*streamedAttempt
	cancels     []byte // The frames that have yet to be sent.
}

// openStream returns at once. The handshake belongs to no call, so a caller that gives up does not waste it.
func openStream(s *streamer) *stream {
	ctx, stop := context.WithCancel(context.Background())
	st := &stream{streamer: s, opening: ctx, stopOpening: stop, wake: make(chan struct{}, 1), attempts: map[uint32]*streamedAttempt{}}
	st.began = time.Now()
	st.idle = time.AfterFunc(openTimeout, st.closeIfIdle)
	go st.run(ctx, s.login)
	return st
}

func (st *stream) run(ctx context.Context, login login) {
	socket, err := openSocket(ctx, st.url, st.caFile, login, st.awaitUpgrade)
	if err == nil {
		defer socket.messages.CloseNow()
		err = st.read(socket)
	}
	st.mutex.Lock()
	defer st.mutex.Unlock()
	if refused, ok := errors.AsType[*refusal](err); ok {
		if st.isNeeded() {
			st.refuse(refused)
		}
		err = errNoStream
	}
	st.fail(err)
}

// awaitUpgrade takes the mutex, and limits the patience with an upgrade that now has a connection.
func (st *stream) awaitUpgrade() {
	st.mutex.Lock()
	defer st.mutex.Unlock()
	st.isConnected = true
	time.AfterFunc(upgradePatience, func() {
		st.mutex.Lock()
		defer st.mutex.Unlock()
		st.doubtUpgrade()
	})
}

// read returns when the stream has ended.
func (st *stream) read(socket *socket) error {
	st.mutex.Lock()
	st.socket = socket
	hasEnded := st.hasEnded
	st.mutex.Unlock()
	if hasEnded {
		return errClosed
	}
	go st.write(socket)
	for {
		message, err := socket.read()
		if err == nil {
			err = st.receive(message)
		}
		if err != nil {
			return err
		}
	}
}

// receive takes the mutex, and keeps no part of the message.
func (st *stream) receive(message []byte) (err error) {
	woken := new(sync.WaitGroup)
	woken.Add(1)
	defer woken.Done()
	st.burst.Store(woken)

	st.mutex.Lock()
	defer st.mutex.Unlock()
	st.messages++
	st.isSilent, st.lastActive, st.owedSince = false, time.Now(), time.Time{}
	for len(message) > 0 && err == nil && !st.hasEnded {
		var f frame
		if f, message, err = cutFrame(message); err == nil {
			err = st.handle(f, woken)
		}
	}
	if st.isOpen && !st.isRetired {
		st.fallsBack, st.hasWorked = false, true
		st.setWindow(st.granted)
	}
	return err
}

func (st *stream) handle(f frame, woken *sync.WaitGroup) error {
	switch a := st.attempts[f.call]; {
	case f.kind == windowFrame:
		st.latency = cmp.Or(st.latency, st.lastActive.Sub(st.began))
		st.isOpen, st.granted = true, int(max(1, min(f.call, math.MaxInt32)))
		st.wakeWriter()
	case f.kind == goAwayFrame:
		st.wasSentAway.Store(true)
		st.retire()
	case a == nil || !a.isSent:
		// The attempt is a read that was given up.
	case f.kind == cancelFrame:
		st.finish(a, nil, errors.New("the node has canceled the call"))
	case f.kind != partFrame && f.kind != responseFrame:
		// A later version may have more types.
	case len(a.parts)+len(f.body) > maxResponseBytes:
		st.cancel(a)
		st.finish(a, nil, &http.MaxBytesError{Limit: maxResponseBytes})
	case f.kind == partFrame:
		a.parts = append(a.parts, f.body...)
	default:
		r, err := parseResponse(f.head, append(a.parts, f.body...))
		if err != nil {
			return err
		}
		st.latency += (st.lastActive.Sub(a.start) - st.latency) / 4
		woken.Add(1)
		a.woken, a.err = woken, nil
		st.finish(a, r, nil)
	}
	return nil
}

// write sends all that has been queued meanwhile in one message. It uses no timer (rule 26).
func (st *stream) write(socket *socket) {
	var message []byte
	for range st.wake {
		if woken := st.burst.Load(); woken != nil {
			woken.Wait()
		}
		// The callers that can run, such as the last of the burst, may have a call to add.
		runtime.Gosched()
		if message = st.takeMessage(message[:0]); len(message) == 0 {
			continue
		}
		// The reader notices a broken connection too, and may first find responses that have arrived.
		if socket.write(message) != nil {
			st.mutex.Lock()
			st.retire()
			st.mutex.Unlock()
			return
		}
	}
}

// takeMessage takes the mutex. From now on, the requests in the message count as sent.
func (st *stream) takeMessage(message []byte) []byte {
	st.mutex.Lock()
	defer st.mutex.Unlock()
	if !st.isOpen {
		return message
	}
	// The cancels go first, because they make room in the window.
	taken := min(len(st.cancels), maxMessageBytes/frameHeaderBytes*frameHeaderBytes)
	message, st.cancels = append(message, st.cancels[:taken]...), st.cancels[taken:]
	taken = 0
	for _, a := range st.unsent {
		if len(message)+a.request.size() > maxMessageBytes {
			break
		}
		// One that is left out times out as not sent.
		if taken++; !a.isWrite || !isTooLate(a.start, a.until) {
			message, a.isSent, a.messages = a.request.appendTo(message), true, st.messages
		}
	}
	if taken > 0 && len(message) > 0 && st.owedSince.IsZero() {
		st.owedSince = time.Now()
	}
	if st.unsent = slices.Delete(st.unsent, 0, taken); len(st.unsent)+len(st.cancels) > 0 {
		st.wakeWriter()
	}
	return message
}

func (st *stream) wakeWriter() {
	if st.hasEnded {
		return
	}
	select {
	case st.wake <- struct{}{}:
	default:
	}
}

func (st *stream) queue(a *streamedAttempt) {
	st.lastCall++
	a.request.call, a.messages = st.lastCall, st.messages
	st.attempts[st.lastCall], st.unsent = a, append(st.unsent, a)
	if len(st.unsent) == 1 {
		st.wakeWriter()
	}
}

func (st *stream) cancel(a *streamedAttempt) {
	st.cancels = frame{kind: cancelFrame, call: a.request.call}.appendTo(st.cancels)
	st.wakeWriter()
}

// finish ends an attempt. One that was abandoned keeps that as its error.
func (st *stream) finish(a *streamedAttempt, r *response, err error) {
	delete(st.attempts, a.request.call)
	a.response, a.err = r, cmp.Or(a.err, err)
	close(a.done)
	if st.isRetired && len(st.attempts) == 0 {
		st.fail(errClosed)
	}
}

// isNeeded reports whether new attempts depend on this stream, because no other one works.
func (st *stream) isNeeded() bool {
	return !st.isRetired && !slices.ContainsFunc(st.streams, (*stream).works)
}

func (st *stream) works() bool { return st.isOpen && !st.isSilent }

func (st *stream) markSilent() {
	if st.isOpen && !st.isSilent {
		st.idle.Reset(silentTimeout)
	}
	st.isSilent = true
}

// closeIfIdle takes the mutex. It also ends a handshake that has taken too long.
func (st *stream) closeIfIdle() {
	st.mutex.Lock()
	defer st.mutex.Unlock()
	switch left := idleTimeout - time.Since(st.lastActive); {
	case st.hasEnded:
	case !st.isOpen:
		st.hasWorked = false
		st.fail(errors.New("the stream did not open in time"))
	case st.isSilent || left <= 0:
		st.retire()
	default:
		st.idle.Reset(left)
	}
}

func (st *stream) retire() {
	st.isRetired = true
	st.streams = slices.DeleteFunc(st.streams, func(each *stream) bool { return each == st })
	if len(st.attempts) == 0 {
		st.fail(errClosed)
	}
}

// fail ends the stream. It resets the connection before any caller learns of that.
func (st *stream) fail(err error) {
	if st.hasEnded {
		return
	}
	st.hasEnded, st.unsent, st.cancels = true, nil, nil
	st.stopOpening()
	st.idle.Stop()
	close(st.wake)
	if st.socket != nil {
		st.socket.reset()
	}
	st.retire()
	for _, a := range st.attempts {
		st.finish(a, nil, err)
	}
}
