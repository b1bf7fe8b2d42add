package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/gomodule/redigo/redis"
)

// redisNode is a client for a Redis or Valkey primary, or for the Redis port of a node of DynamoKV.
type redisNode struct {
	pool *redis.Pool
	// DynamoKV syncs a write before it replies.
	isDurable bool
}

func openRedis(endpoint string, connections int) (store, error) {
	return redisNode{pool: newRedisPool(endpoint, connections)}, nil
}

func openRedisPort(endpoint string, connections int) (store, error) {
	return redisNode{newRedisPool(endpoint, connections), true}, nil
}

func newRedisPool(endpoint string, connections int) *redis.Pool {
	dial := func(ctx context.Context) (redis.Conn, error) { return redis.DialContext(ctx, "tcp", endpoint) }
	return &redis.Pool{MaxIdle: connections, DialContext: dial}
}

// A put waits until the primary and one of its two replicas have synced it to disk.
func (s redisNode) put(_ context.Context, key string, value []byte) error {
	connection := s.pool.Get()
	defer connection.Close()
	if s.isDurable {
		_, err := connection.Do("SET", key, value)
		return err
	}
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
	if mode == "overwrite" {
		return s.put
	}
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
