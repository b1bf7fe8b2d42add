// Command generator loads DynamoKV and the systems that it is compared with, through each system's usual client
// library. bench/generator.ts runs it. The modes are:
//
//	ready  waits until every endpoint accepts a put
//	fill   writes the keys PREFIX-1 to PREFIX-KEYS, and fails if it cannot write one of them
//	put    writes new keys
//	get    reads keys from PREFIX-1 to PREFIX-KEYS, at random
//	mixed  does either, at random
//
// Some clients also have modes that change keys from PREFIX-1 to PREFIX-KEYS:
//
//	overwrite    a put without a context
//	get-put      a get and then a put, in DynamoKV with the context of the get
//	conditional  a linearizable put if the key exists
//	increment    of a document's field, or of a counter
//
// All modes but ready and fill run in a closed loop, or in an open loop if -rates is given. They print every request as JSON,
// with the CPU time that sending them took.
package main

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// A store is one client of a system. Every error but errRejected and errSiblings counts as a failed request.
type store interface {
	put(ctx context.Context, key string, value []byte) error
	get(ctx context.Context, key string) ([]byte, error)
}

// A changer is a store that can change existing keys. It returns nil for a mode that it lacks.
type changer interface {
	change(mode string) func(ctx context.Context, key string, value []byte) error
}

// The mode get-put of a system without contexts.
func getThenPut(s store) func(context.Context, string, []byte) error {
	return func(ctx context.Context, key string, value []byte) error {
		if _, err := s.get(ctx, key); err != nil {
			return err
		}
		return s.put(ctx, key, value)
	}
}

// errRejected means that an overloaded node has refused a request and asked for a retry.
var errRejected = errors.New("rejected")

// errSiblings means that a get has returned several versions.
var errSiblings = errors.New("siblings")

var errNoSuchKey = errors.New("no such key")

var mode = flag.String("mode", "", "ready, fill, put, get, mixed, overwrite, get-put, conditional or increment")

var rates = flag.String("rates", "", "requests per second for each step of an open loop, separated by spaces")

var deadline = flag.Duration("deadline", 0, "the timeout of a request, which DynamoKV is also told; 10s if not set")

var level = flag.String("level", "", "Cassandra's consistency level, QUORUM if not set, or a query for DynamoKV, such as pr=2&pw=2")

var isCold = flag.Bool("cold", false, "the clients start without connections")

type openStore func(endpoint string, connections int) (store, error)

var clients = map[string]openStore{
	"cassandra":      openCassandra,
	"dynamokv":       openGoClient,
	"dynamokv-redis": openRedisPort,
	"etcd":           openEtcd,
	"http":           openHTTP,
	"raw":            openRaw,
	"redis":          openRedis,
}

func main() {
	var l load
	client := flag.String("client", "", "the client library")
	endpoints := flag.String("endpoints", "", "one entry for each client, separated by spaces")
	gets := flag.Float64("gets", 0, "the share of requests that are gets, in a mode that changes keys")
	isZipfian := flag.Bool("zipfian", false, "choose keys with YCSB's skew instead of uniformly")
	seconds := flag.Float64("seconds", 0, "how long to wait (ready) or to run each step; 0 is until standard input is closed")
	requests := flag.Int64("requests", 0, "ends a closed loop after this many requests, unless -seconds ends it first")
	flag.IntVar(&l.valueBytes, "value-bytes", 1024, "the size of values")
	flag.StringVar(&l.prefix, "prefix", "key", "the prefix of keys")
	flag.Int64Var(&l.keys, "keys", 1, "the number of keys (fill, get, mixed)")
	flag.IntVar(&l.connections, "connections", 1, "requests in flight in a closed loop, and the limit on HTTP connections per endpoint")
	flag.Parse()
	log.SetFlags(0)
	log.SetPrefix("  " + *client + ": ")
	open, known := clients[*client]
	if !known {
		log.Fatal("unknown client")
	}
	duration := time.Duration(*seconds * float64(time.Second))
	if *mode == "ready" {
		for _, endpoint := range strings.Fields(*endpoints) {
			if err := waitUntilReady(open, endpoint, duration); err != nil {
				log.Fatalf("%s is not accepting writes: %v", endpoint, err)
			}
		}
		return
	}
	l.noise = make([]byte, noiseBytes+l.valueBytes)
	cryptorand.Read(l.noise)
	for _, endpoint := range strings.Fields(*endpoints) {
		s, err := open(endpoint, l.connections)
		if err != nil {
			log.Fatal(err)
		}
		l.stores = append(l.stores, s)
	}
	if *mode == "fill" {
		l.fill()
		return
	}
	send, known := map[string]operation{"put": l.putNewKey, "get": l.getRandomKey, "mixed": l.putOrGet}[*mode]
	if c, canChange := l.stores[0].(changer); canChange && c.change(*mode) != nil {
		send = func(ctx context.Context, s store) error {
			if rand.Float64() < *gets {
				return l.getRandomKey(ctx, s)
			}
			return s.(changer).change(*mode)(ctx, l.randomKey(), l.nextValue())
		}
	} else if !known {
		log.Fatalf("unknown mode %q", *mode)
	}
	if *isZipfian {
		l.zipfian = newZipfian(l.keys)
	}
	// The generator's own garbage collections would count as latency.
	debug.SetGCPercent(800)
	if *client == "raw" {
		// With thousands of TLS connections, a single one could make them all time out.
		debug.SetGCPercent(-1)
		debug.SetMemoryLimit(2 << 30)
	}
	prepareHellos()
	l.begin()
	cpuBefore := cpuTime()
	if *rates == "" {
		l.closedLoop(send, duration, *requests)
	} else {
		l.openLoop(send, duration, parseRates(*rates))
	}
	result := map[string]any{"cpuUs": (cpuTime() - cpuBefore).Microseconds(), "requests": l.requests}
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func parseRates(text string) (rates []float64) {
	for _, field := range strings.Fields(text) {
		rate, err := strconv.ParseFloat(field, 64)
		if err != nil || rate <= 0 {
			log.Fatalf("a rate must be a positive number, not %q", field)
		}
		rates = append(rates, rate)
	}
	return rates
}

func waitUntilReady(open openStore, endpoint string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	for {
		s, err := open(endpoint, 1)
		if err == nil {
			attempt, cancelAttempt := context.WithTimeout(ctx, 2*time.Second)
			err = s.put(attempt, "ready", []byte("ready"))
			cancelAttempt()
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
}
