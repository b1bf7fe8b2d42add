// Command generator loads DynamoKV and the systems that it is compared with, through each system's usual client
// library. bench/comparison.ts runs it. The modes are:
//
//	ready  waits until every endpoint accepts a put
//	fill   writes the keys PREFIX-1 to PREFIX-KEYS, and fails if it cannot write one of them
//	put    writes new keys PREFIX-1, PREFIX-2, and so on
//	get    reads keys from PREFIX-1 to PREFIX-KEYS, uniformly at random
//	steady mixes puts and gets at a fixed rate, until standard input is closed
//
// put, get and steady print a result as JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"os"
	"strings"
	"time"
)

// A store is a client for one node of a system. Every error counts as a failed request.
type store interface {
	put(ctx context.Context, key string, value []byte) error
	get(ctx context.Context, key string) ([]byte, error)
}

type openStore func(endpoint string, connections int) (store, error)

var clients = map[string]openStore{
	"cassandra": openCassandra,
	"dynamokv":  openDynamoKV,
	"etcd":      openEtcd,
	"garage":    openGarage,
	"mongodb":   openMongoDB,
	"redis":     openRedis,
}

func main() {
	var l load
	client := flag.String("client", "", "the client library")
	endpoints := flag.String("endpoints", "", "the nodes to send requests to, separated by spaces")
	mode := flag.String("mode", "", "ready, fill, put, get or steady")
	rate := flag.Int("rate", 1, "requests per second (steady)")
	seconds := flag.Int("seconds", 1, "how long to run (put, get) or to wait (ready)")
	valueBytes := flag.Int("value-bytes", 1024, "the size of values")
	flag.StringVar(&l.prefix, "prefix", "key", "the prefix of keys")
	flag.Int64Var(&l.keys, "keys", 1, "the number of keys (fill, get, steady)")
	flag.IntVar(&l.connections, "connections", 1, "the number of requests in flight, over all endpoints")
	flag.Parse()
	log.SetFlags(0)
	log.SetPrefix("  " + *client + ": ")
	open, known := clients[*client]
	if !known {
		log.Fatal("unknown client")
	}
	duration := time.Duration(*seconds) * time.Second
	if *mode == "ready" {
		for _, endpoint := range strings.Fields(*endpoints) {
			if err := waitUntilReady(open, endpoint, duration); err != nil {
				log.Fatalf("%s is not accepting writes: %v", endpoint, err)
			}
		}
		return
	}
	l.value = randomValue(*valueBytes)
	for _, endpoint := range strings.Fields(*endpoints) {
		s, err := open(endpoint, l.connections)
		if err != nil {
			log.Fatal(err)
		}
		l.stores = append(l.stores, s)
	}
	var err error
	switch *mode {
	case "fill":
		l.fill()
	case "put":
		err = json.NewEncoder(os.Stdout).Encode(l.run(duration, l.putNewKey))
	case "get":
		err = json.NewEncoder(os.Stdout).Encode(l.run(duration, l.getRandomKey))
	case "steady":
		err = json.NewEncoder(os.Stdout).Encode(l.steady(*rate))
	default:
		log.Fatalf("unknown mode %q", *mode)
	}
	if err != nil {
		log.Fatal(err)
	}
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
