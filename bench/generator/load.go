package main

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"log"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// A load is a closed loop: each connection sends its next request when the previous one completes.
type load struct {
	stores      []store
	connections int
	prefix      string
	keys        int64
	value       []byte
	lastKey     atomic.Int64
}

type result struct {
	Succeeded int64 `json:"succeeded"`
	Failed    int64 `json:"failed"`
}

const (
	// Bounds the wait for a request that never completes.
	requestTimeout = 10 * time.Second
	fillAttempts   = 10
)

// Random bytes do not favor the systems that compress values.
func randomValue(size int) []byte {
	value := make([]byte, size)
	cryptorand.Read(value)
	return value
}

func (l *load) fill() {
	go func() {
		for range time.Tick(10 * time.Second) {
			log.Printf("%d of %d keys", min(l.lastKey.Load(), l.keys), l.keys)
		}
	}()
	l.onEachConnection(func(s store) {
		for n := l.lastKey.Add(1); n <= l.keys; n = l.lastKey.Add(1) {
			if err := l.putWithRetries(s, l.key(n)); err != nil {
				log.Fatalf("cannot write %s: %v", l.key(n), err)
			}
		}
	})
}

// A system that has just started may reject requests under this load.
func (l *load) putWithRetries(s store, key string) error {
	for attempt := 1; ; attempt++ {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		err := s.put(ctx, key, l.value)
		cancel()
		if err == nil || attempt == fillAttempts {
			return err
		}
		time.Sleep(time.Second)
	}
}

func (l *load) run(duration time.Duration, request func(context.Context, store) error) result {
	ctx, cancel := context.WithTimeout(context.Background(), duration+requestTimeout)
	defer cancel()
	var succeeded, failed atomic.Int64
	end := time.Now().Add(duration)
	l.onEachConnection(func(s store) {
		for time.Now().Before(end) {
			if err := request(ctx, s); err == nil {
				succeeded.Add(1)
			} else if failed.Add(1) == 1 {
				log.Printf("request failed: %v", err)
			}
		}
	})
	return result{succeeded.Load(), failed.Load()}
}

func (l *load) putNewKey(ctx context.Context, s store) error {
	return s.put(ctx, l.key(l.lastKey.Add(1)), l.value)
}

func (l *load) getRandomKey(ctx context.Context, s store) error {
	found, err := s.get(ctx, l.key(1+rand.Int64N(l.keys)))
	if err == nil && len(found) != len(l.value) {
		err = fmt.Errorf("got a value of %d bytes, expected %d", len(found), len(l.value))
	}
	return err
}

func (l *load) key(n int64) string {
	return fmt.Sprintf("%s-%d", l.prefix, n)
}

// Spreads the connections evenly over the nodes, and returns when all have finished.
func (l *load) onEachConnection(work func(store)) {
	var workers sync.WaitGroup
	for i := range l.connections {
		workers.Go(func() { work(l.stores[i%len(l.stores)]) })
	}
	workers.Wait()
}
