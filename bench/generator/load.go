package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

type load struct {
	stores      []store
	connections int
	prefix      string
	keys        int64
	zipfian     zipfian
	valueBytes  int
	noise       []byte
	lastKey     atomic.Int64
	start       time.Time
	loggedKinds sync.Map
	mutex       sync.Mutex
	requests    []request
}

// A request as bench/generator.ts reads it.
type request struct {
	// When it was due, by the clock of the machine.
	DueUnixMs int64 `json:"dueUnixMs"`
	// When it was due, since the start of the run. The other times count from then.
	DueUs     int64 `json:"dueUs"`
	SendLagUs int64 `json:"sendLagUs"`
	LatencyUs int64 `json:"latencyUs"`
	// "succeeded", "siblings", "rejected" or "failed".
	Outcome string `json:"outcome"`
	// Why it was rejected or failed.
	Failure string `json:"failure,omitempty"`
	// The index of its endpoint.
	Client int `json:"client,omitempty"`
}

type operation func(context.Context, store) error

const (
	// Bounds the wait for a request that never completes.
	requestTimeout = 10 * time.Second
	fillAttempts   = 10
	noiseBytes     = 4 << 20
)

// Values are random and differ from each other, or a system that compresses blocks of rows would store almost nothing.
func (l *load) nextValue() []byte {
	return l.noise[rand.IntN(noiseBytes):][:l.valueBytes:l.valueBytes]
}

func (l *load) fill() {
	go func() {
		for range time.Tick(10 * time.Second) {
			log.Printf("%d of %d keys", min(l.lastKey.Load(), l.keys), l.keys)
		}
	}()
	l.onEachConnection(func(i int) {
		for n := l.lastKey.Add(1); n <= l.keys; n = l.lastKey.Add(1) {
			if err := l.putWithRetries(l.stores[i], l.key(n)); err != nil {
				log.Fatalf("cannot write %s: %v", l.key(n), err)
			}
		}
	})
}

// A system that has just started may reject requests under this load.
func (l *load) putWithRetries(s store, key string) error {
	value := l.nextValue()
	for attempt := 1; ; attempt++ {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		err := s.put(ctx, key, value)
		cancel()
		if err == nil || attempt == fillAttempts {
			return err
		}
		time.Sleep(time.Second)
	}
}

func (l *load) begin() {
	// Some clients connect on their first request, which should not count as latency. The key need not exist.
	for _, s := range l.stores {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		if raw, isRaw := s.(rawNode); isRaw && *connect {
			raw.fillPool(ctx, l.key(1))
		} else if !isRaw && !*isCold {
			s.get(ctx, l.key(1))
		}
		cancel()
	}
	l.requests = []request{}
	l.start = time.Now()
	// Every put has a new key, also across runs, because DynamoKV would keep an older value as a sibling.
	l.lastKey.Store(l.start.UnixMicro())
}

// In a closed loop, each connection sends its next request when the previous one completes. That finds the capacity.
func (l *load) closedLoop(send operation, duration time.Duration, requests int64) {
	if requests == 0 && duration == 0 {
		log.Fatal("a closed loop needs -requests or -seconds")
	}
	var sent atomic.Int64
	l.onEachConnection(func(i int) {
		for (requests == 0 || sent.Add(1) <= requests) && (duration == 0 || time.Since(l.start) < duration) {
			l.record(send, i, time.Now(), 0)
			// A lone client takes the nodes in turn, or its latency would depend on whether its node is a leader.
			if l.connections == 1 {
				i = (i + 1) % len(l.stores)
			}
		}
	})
}

// In an open loop, requests arrive as a Poisson process, whatever became of earlier ones. Latency counts from the
// time at which a request was due, so a stall cannot hide by delaying the requests after it.
func (l *load) openLoop(send operation, step time.Duration, rates []float64) {
	var isStopped atomic.Bool
	if step == 0 {
		step = 24 * time.Hour
		go func() {
			io.Copy(io.Discard, os.Stdin)
			isStopped.Store(true)
		}()
	}
	var inFlight sync.WaitGroup
	// A raw client has a worker for each connection. A request that does not fit into their queue fails at once.
	var workers []chan func()
	if _, isRaw := l.stores[0].(rawNode); isRaw {
		for range l.stores {
			workers = append(workers, startWorkers(l.connections, &inFlight))
		}
	}
	for n, elapsed := 0, time.Duration(0); int(elapsed/step) < len(rates) && !isStopped.Load(); n++ {
		due := l.start.Add(elapsed)
		if *deadline == 0 {
			sleepUntil(due)
		} else if wait := time.Until(due); wait > 0 {
			// An overload needs no such precision, and the generator has only one core.
			time.Sleep(max(wait, time.Millisecond))
		}
		if i, lag := n%len(l.stores), time.Since(due); workers == nil {
			inFlight.Go(func() { l.record(send, i, due, time.Since(due)) })
		} else {
			select {
			case workers[i] <- func() { l.record(send, i, due, lag) }:
			default:
				l.add(i, due, lag, errNoConnection)
			}
		}
		elapsed += time.Duration(rand.ExpFloat64() / rates[elapsed/step] * float64(time.Second))
	}
	for _, work := range workers {
		close(work)
	}
	inFlight.Wait()
}

func startWorkers(count int, workers *sync.WaitGroup) chan func() {
	work := make(chan func(), *queue)
	for range count {
		workers.Go(func() {
			for send := range work {
				send()
			}
		})
	}
	return work
}

// time.Sleep can be a millisecond late, which is more than a get takes.
func sleepUntil(due time.Time) {
	for wait := time.Until(due); wait > 0; wait = time.Until(due) {
		// The new goroutine must not wait for this thread, which keeps its processor during a short system call.
		runtime.Gosched()
		timespec := syscall.NsecToTimespec(int64(time.Until(due)))
		syscall.Nanosleep(&timespec, nil)
	}
}

func (l *load) record(send operation, i int, due time.Time, lag time.Duration) {
	ctx, cancel := context.WithDeadline(context.Background(), due.Add(cmp.Or(*deadline, requestTimeout)))
	defer cancel()
	l.add(i, due, lag, send(ctx, l.stores[i]))
}

func (l *load) add(i int, due time.Time, lag time.Duration, err error) {
	done := request{due.UnixMilli(), due.Sub(l.start).Microseconds(), lag.Microseconds(), time.Since(due).Microseconds(), "succeeded", "", i}
	if err == errNoConnection {
		// In a flood, this is most requests, so it must be cheap.
		done.Outcome = "failed"
	} else if errors.Is(err, errRejected) {
		done.Outcome, done.Failure = "rejected", kindOfFailure(err)
	} else if err == errSiblings {
		done.Outcome = "siblings"
	} else if err != nil {
		done.Outcome, done.Failure = "failed", kindOfFailure(err)
		if _, isLogged := l.loggedKinds.LoadOrStore(done.Failure, true); !isLogged {
			log.Printf("request failed (%s): %v", done.Failure, err)
		}
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.requests = append(l.requests, done)
}

func (l *load) putOrGet(ctx context.Context, s store) error {
	if rand.IntN(2) == 0 {
		return l.putNewKey(ctx, s)
	}
	return l.getRandomKey(ctx, s)
}

func (l *load) putNewKey(ctx context.Context, s store) error {
	return s.put(ctx, l.key(l.lastKey.Add(1)), l.nextValue())
}

func (l *load) getRandomKey(ctx context.Context, s store) error {
	found, err := s.get(ctx, l.randomKey())
	if err == nil && len(found) != l.valueBytes {
		err = fmt.Errorf("got a value of %d bytes, expected %d", len(found), l.valueBytes)
	}
	return err
}

func (l *load) randomKey() string {
	if l.zipfian != nil {
		return l.key(1 + l.zipfian.next())
	}
	return l.key(1 + rand.Int64N(l.keys))
}

func (l *load) key(n int64) string {
	return fmt.Sprintf("%s-%d", l.prefix, n)
}

// Spreads the connections evenly over the nodes, and returns when all have finished.
func (l *load) onEachConnection(work func(int)) {
	var workers sync.WaitGroup
	for i := range l.connections {
		workers.Go(func() { work(i % len(l.stores)) })
	}
	workers.Wait()
}
