package main

import (
	"context"
	"time"

	gocql "github.com/apache/cassandra-gocql-driver/v2"
)

type cassandra struct{ session *gocql.Session }

// The driver balances requests over all nodes that it discovers, so a host filter pins each client to one
// node. The first client to connect creates the table.
func openCassandra(endpoint string, _ int) (store, error) {
	cluster := gocql.NewCluster(endpoint)
	cluster.Consistency = gocql.Quorum
	cluster.HostFilter = gocql.WhiteListHostFilter(endpoint)
	cluster.Timeout = 10 * time.Second
	session, err := cluster.CreateSession()
	if err != nil {
		return nil, err
	}
	for _, statement := range []string{
		"CREATE KEYSPACE IF NOT EXISTS bench WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
		"CREATE TABLE IF NOT EXISTS bench.items (key text PRIMARY KEY, value blob)",
	} {
		if err := session.Query(statement).Exec(); err != nil {
			return nil, err
		}
	}
	return cassandra{session}, nil
}

func (s cassandra) put(ctx context.Context, key string, value []byte) error {
	return s.session.Query("INSERT INTO bench.items (key, value) VALUES (?, ?)", key, value).ExecContext(ctx)
}

func (s cassandra) get(ctx context.Context, key string) ([]byte, error) {
	var value []byte
	err := s.session.Query("SELECT value FROM bench.items WHERE key = ?", key).ScanContext(ctx, &value)
	return value, err
}
