package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A load is a closed loop: each connection sends its next request when the previous one completes.
type load struct {
	get         bool
	prefix      string
	keys        int
	valueBytes  int
	connections int
	duration    time.Duration
}

// A result has the same fields as the output of bench/workload.lua. Client libraries report a lost connection
// as a failed request, so Bad includes those.
type result struct {
	Requests     int   `json:"requests"`
	DurationUs   int64 `json:"durationUs"`
	Bad          int   `json:"bad"`
	SocketErrors int   `json:"socketErrors"`
	P50Us        int64 `json:"p50Us"`
	P99Us        int64 `json:"p99Us"`
	P999Us       int64 `json:"p999Us"`
	Written      int64 `json:"written"`
}

// Bounds the wait for a request that never completes.
const requestTimeout = 10 * time.Second

func (l load) run(s store) result {
	ctx, cancel := context.WithTimeout(context.Background(), l.duration+requestTimeout)
	defer cancel()
	value := []byte(strings.Repeat("x", l.valueBytes))
	var written atomic.Int64
	request := func() error {
		if !l.get {
			return s.put(ctx, fmt.Sprintf("%s-%d", l.prefix, written.Add(1)), value)
		}
		found, err := s.get(ctx, fmt.Sprintf("%s-%d", l.prefix, 1+rand.IntN(l.keys)))
		if err == nil && len(found) != l.valueBytes {
			err = fmt.Errorf("got a value of %d bytes, expected %d", len(found), l.valueBytes)
		}
		return err
	}
	var (
		lock       sync.Mutex
		latencies  []time.Duration
		failures   int
		firstError error
		workers    sync.WaitGroup
	)
	start := time.Now()
	for range l.connections {
		workers.Go(func() {
			var workerLatencies []time.Duration
			var failed int
			var failure error
			for sent := time.Now(); sent.Sub(start) < l.duration; {
				if err := request(); err != nil {
					failed++
					failure = err
				}
				finished := time.Now()
				workerLatencies = append(workerLatencies, finished.Sub(sent))
				sent = finished
			}
			lock.Lock()
			defer lock.Unlock()
			latencies = append(latencies, workerLatencies...)
			failures += failed
			if firstError == nil {
				firstError = failure
			}
		})
	}
	workers.Wait()
	elapsed := time.Since(start)
	if firstError != nil {
		fmt.Fprintln(os.Stderr, "request failed:", firstError)
	}
	sorted := correctOmission(latencies, elapsed*time.Duration(l.connections)/time.Duration(len(latencies)))
	quantile := func(q float64) int64 { return sorted[int(q*float64(len(sorted)-1))].Microseconds() }
	return result{
		Requests: len(latencies), DurationUs: elapsed.Microseconds(), Bad: failures,
		P50Us: quantile(0.5), P99Us: quantile(0.99), P999Us: quantile(0.999), Written: written.Load(),
	}
}

// Corrects for coordinated omission by adding the latencies of the requests that a closed loop did not send
// while it waited for a slow response. wrk does the same, so quantiles are comparable across systems.
func correctOmission(latencies []time.Duration, interval time.Duration) []time.Duration {
	all := slices.Clone(latencies)
	for _, latency := range latencies {
		if latency <= 2*interval {
			continue
		}
		for missed := latency - interval; missed > interval; missed -= interval {
			all = append(all, missed)
		}
	}
	slices.Sort(all)
	return all
}
