package main

import (
	"context"
	"fmt"
	"net/http"
)

func target(key string) string {
	if *deadline == 0 {
		return "/v1/kv/bench/" + key
	}
	return fmt.Sprintf("/v1/kv/bench/%s?timeout_ms=%d", key, deadline.Milliseconds())
}

// There is no client library for Go, so programs use plain HTTP.
type dynamokv struct{ httpNode }

func openDynamoKV(endpoint string, connections int) (store, error) {
	return dynamokv{newHTTPNode(endpoint, connections)}, nil
}

func (s dynamokv) put(ctx context.Context, key string, value []byte) error {
	request, err := s.request(ctx, http.MethodPut, target(key), value)
	if err != nil {
		return err
	}
	// Each key is written once, so the node need not read it first.
	request.Header.Set("X-Dynamo-Context", "none")
	// Without a request ID, a retry could store the value again as a sibling.
	request.Header.Set("X-Dynamo-Request-Id", key)
	_, err = s.send(request)
	return err
}

func (s dynamokv) get(ctx context.Context, key string) ([]byte, error) {
	request, err := s.request(ctx, http.MethodGet, target(key), nil)
	if err != nil {
		return nil, err
	}
	return s.send(request)
}
