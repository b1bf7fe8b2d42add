package main

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

type etcd struct{ client *clientv3.Client }

// All requests are multiplexed over one connection, as is usual for etcd clients.
func openEtcd(endpoint string, _ int) (store, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	return etcd{client}, err
}

func (s etcd) put(ctx context.Context, key string, value []byte) error {
	_, err := s.client.Put(ctx, key, string(value))
	return err
}

func (s etcd) get(ctx context.Context, key string) ([]byte, error) {
	response, err := s.client.Get(ctx, key)
	if err != nil {
		return nil, err
	}
	if len(response.Kvs) == 0 {
		return nil, errNoSuchKey
	}
	return response.Kvs[0].Value, nil
}

func (s etcd) change(mode string) func(context.Context, string, []byte) error {
	switch mode {
	case "overwrite":
		return s.put
	case "get-put":
		return getThenPut(s)
	case "conditional":
		return func(ctx context.Context, key string, value []byte) error {
			exists := clientv3.Compare(clientv3.Version(key), ">", 0)
			response, err := s.client.Txn(ctx).If(exists).Then(clientv3.OpPut(key, string(value))).Commit()
			if err == nil && !response.Succeeded {
				return errNoSuchKey
			}
			return err
		}
	}
	return nil
}
