// Command generator generates load for DynamoKV and the systems that it is compared with, using each system's
// usual client library. It prints one line of JSON at the end, like bench/workload.lua.
//
//	generator SYSTEM ENDPOINT ready SECONDS
//	generator SYSTEM ENDPOINT put|get PREFIX KEYS VALUE_BYTES CONNECTIONS SECONDS
//
// ready waits until the node accepts a put. put writes new keys PREFIX-1, PREFIX-2, and so on. get reads random
// keys among the first KEYS.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"
)

// A store is a client for one node of a system. Every error counts as a failed request.
type store interface {
	put(ctx context.Context, key string, value []byte) error
	get(ctx context.Context, key string) ([]byte, error)
}

var systems = map[string]func(endpoint string, connections int) (store, error){
	"cassandra":    openCassandra,
	"dynamokv":     openDynamoKV,
	"etcd":         openEtcd,
	"garage":       openGarage,
	"mongodb":      openMongoDB,
	"redis":        openRedis(false),
	"redis-synced": openRedis(true),
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 5 && len(os.Args) != 9 {
		log.Fatal("usage: generator SYSTEM ENDPOINT ready SECONDS | put|get PREFIX KEYS VALUE_BYTES CONNECTIONS SECONDS")
	}
	open, known := systems[os.Args[1]]
	if !known {
		log.Fatalf("unknown system %s", os.Args[1])
	}
	endpoint := os.Args[2]
	if os.Args[3] == "ready" {
		if err := waitUntilReady(open, endpoint, intArgument(4)); err != nil {
			log.Fatalf("%s is not accepting writes: %v", endpoint, err)
		}
		return
	}
	l := load{
		get: os.Args[3] == "get", prefix: os.Args[4], keys: intArgument(5), valueBytes: intArgument(6),
		connections: intArgument(7), duration: time.Duration(intArgument(8)) * time.Second,
	}
	s, err := open(endpoint, l.connections)
	if err != nil {
		log.Fatal(err)
	}
	line, err := json.Marshal(l.run(s))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(line))
}

func waitUntilReady(open func(string, int) (store, error), endpoint string, seconds int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(seconds)*time.Second)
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

func intArgument(argument int) int {
	value, err := strconv.Atoi(os.Args[argument])
	if err != nil || value < 1 {
		log.Fatalf("%s is not a positive integer", os.Args[argument])
	}
	return value
}
