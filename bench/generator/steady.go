package main

import (
	"context"
	"io"
	"log"
	"os"
	"slices"
	"sync"
	"time"
)

type steadyResult struct {
	result
	P50Ms float64 `json:"p50Ms"`
	P99Ms float64 `json:"p99Ms"`
}

// steady alternates gets and puts at a fixed rate until standard input is closed. It is an open loop: latency
// counts from the time at which a request was due, so a stall cannot hide by delaying the requests after it.
func (l *load) steady(perSecond int) steadyResult {
	running, stop := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	var (
		requests  sync.WaitGroup
		mutex     sync.Mutex
		counts    result
		latencies []time.Duration
	)
	kinds := []func(context.Context, store) error{l.getRandomKey, l.putNewKey}
	// Every put has a new key, also across runs, because overwriting without a context would create siblings.
	l.lastKey.Store(time.Now().UnixMicro())
	start := time.Now()
	for n := 0; n == 0 || running.Err() == nil; n++ {
		due := start.Add(time.Duration(n) * time.Second / time.Duration(perSecond))
		time.Sleep(time.Until(due))
		requests.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
			defer cancel()
			err := kinds[n%2](ctx, l.stores[n/2%len(l.stores)])
			mutex.Lock()
			defer mutex.Unlock()
			latencies = append(latencies, time.Since(due))
			if err == nil {
				counts.Succeeded++
			} else if counts.Failed++; counts.Failed == 1 {
				log.Printf("request failed: %v", err)
			}
		})
	}
	requests.Wait()
	slices.Sort(latencies)
	percentileMs := func(p int) float64 { return float64(latencies[len(latencies)*p/100].Microseconds()) / 1000 }
	return steadyResult{counts, percentileMs(50), percentileMs(99)}
}
