package main

import (
	"cmp"
	"context"
	"flag"
	"time"

	gocql "github.com/apache/cassandra-gocql-driver/v2"
)

var speculativeRetry = flag.String("speculative-retry", "", "in the mode ready, changes this option of Cassandra's table")

type cassandra struct{ session *gocql.Session }

// The driver balances requests over all nodes that it discovers, so a host filter pins each client to one
// node. The mode ready creates the tables.
func openCassandra(endpoint string, connections int) (store, error) {
	cluster := gocql.NewCluster(endpoint)
	cluster.Consistency = gocql.ParseConsistency(cmp.Or(*level, "QUORUM"))
	cluster.HostFilter = gocql.WhiteListHostFilter(endpoint)
	cluster.Timeout = 10 * time.Second
	// By default, the driver holds each request for 200 µs to send several at once, which would count as latency.
	if connections == 1 || *rates != "" {
		cluster.WriteCoalesceWaitTime = 0
	}
	session, err := cluster.CreateSession()
	if err != nil {
		return nil, err
	}
	if *mode != "ready" {
		return cassandra{session}, nil
	}
	for _, statement := range []string{
		"CREATE KEYSPACE IF NOT EXISTS bench WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
		"CREATE TABLE IF NOT EXISTS bench.items (key text PRIMARY KEY, value blob)",
		"CREATE TABLE IF NOT EXISTS bench.counters (key text PRIMARY KEY, total counter)",
	} {
		if err := session.Query(statement).Exec(); err != nil {
			return nil, err
		}
	}
	if *speculativeRetry != "" {
		err = session.Query("ALTER TABLE bench.items WITH speculative_retry = '" + *speculativeRetry + "'").Exec()
	}
	return cassandra{session}, err
}

func (s cassandra) put(ctx context.Context, key string, value []byte) error {
	return s.session.Query("INSERT INTO bench.items (key, value) VALUES (?, ?)", key, value).ExecContext(ctx)
}

func (s cassandra) get(ctx context.Context, key string) ([]byte, error) {
	var value []byte
	err := s.session.Query("SELECT value FROM bench.items WHERE key = ?", key).ScanContext(ctx, &value)
	return value, err
}

func (s cassandra) change(mode string) func(context.Context, string, []byte) error {
	switch mode {
	case "overwrite":
		return s.put
	case "get-put":
		return getThenPut(s)
	case "conditional":
		return func(ctx context.Context, key string, value []byte) error {
			query := s.session.Query("UPDATE bench.items SET value = ? WHERE key = ? IF EXISTS", value, key)
			isApplied, err := query.ScanCASContext(ctx)
			if err == nil && !isApplied {
				return errNoSuchKey
			}
			return err
		}
	case "increment":
		return func(ctx context.Context, key string, _ []byte) error {
			return s.session.Query("UPDATE bench.counters SET total = total + 1 WHERE key = ?", key).ExecContext(ctx)
		}
	}
	return nil
}
