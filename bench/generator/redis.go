package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/gomodule/redigo/redis"
)

// redisNode is a client for a Redis or Valkey primary.
type redisNode struct{ pool *redis.Pool }

func openRedis(endpoint string, connections int) (store, error) {
	dial := func(ctx context.Context) (redis.Conn, error) { return redis.DialContext(ctx, "tcp", endpoint) }
	return redisNode{&redis.Pool{MaxIdle: connections, DialContext: dial}}, nil
}

// A put waits until the primary and one of its two replicas have synced it to disk.
func (s redisNode) put(_ context.Context, key string, value []byte) error {
	connection := s.pool.Get()
	defer connection.Close()
	// The commands are pipelined, so WAITAOF adds no round trip.
	if err := connection.Send("SET", key, value); err != nil {
		return err
	}
	acks, err := redis.Ints(connection.Do("WAITAOF", 1, 1, requestTimeout.Milliseconds()))
	if err == nil && (acks[0] < 1 || acks[1] < 1) {
		err = fmt.Errorf("write was synced on only %d primary and %d replicas", acks[0], acks[1])
	}
	return err
}

func (s redisNode) get(_ context.Context, key string) ([]byte, error) {
	connection := s.pool.Get()
	defer connection.Close()
	return redis.Bytes(connection.Do("GET", key))
}

func (s redisNode) change(mode string) func(context.Context, string, []byte) error {
	if mode != "increment" {
		return nil
	}
	return func(_ context.Context, key string, _ []byte) error {
		connection := s.pool.Get()
		defer connection.Close()
		_, err := connection.Do("INCR", key)
		if err != nil && strings.HasPrefix(err.Error(), "LOADING") {
			return fmt.Errorf("%w: %v", errRejected, err)
		}
		return err
	}
}
