package main

import (
	"context"
	"net/http"
)

// There is no client library for Go, so programs use plain HTTP.
type dynamokv struct{ httpNode }

func openDynamoKV(endpoint string, connections int) (store, error) {
	return dynamokv{newHTTPNode(endpoint, connections)}, nil
}

func (s dynamokv) put(ctx context.Context, key string, value []byte) error {
	_, err := s.call(ctx, http.MethodPut, key, value)
	return err
}

func (s dynamokv) get(ctx context.Context, key string) ([]byte, error) {
	return s.call(ctx, http.MethodGet, key, nil)
}

func (s dynamokv) call(ctx context.Context, method, key string, body []byte) ([]byte, error) {
	request, err := s.request(ctx, method, "/v1/kv/bench/"+key, body)
	if err != nil {
		return nil, err
	}
	return s.send(request)
}
