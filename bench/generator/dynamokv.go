package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"net/http"
	"strings"
)

var (
	bucket      = flag.String("bucket", "bench", "the bucket in DynamoKV")
	credentials = flag.String("credentials", "", "USER:PASSWORD for DynamoKV; anonymous if not set")
)

func target(key string) string {
	query := *level
	if *deadline != 0 {
		query = strings.TrimSuffix(fmt.Sprintf("timeout_ms=%d&%s", deadline.Milliseconds(), query), "&")
	}
	return strings.TrimSuffix("/v1/kv/"+*bucket+"/"+key+"?"+query, "?")
}

// There is no client library for Go, so programs use plain HTTP.
type dynamokv struct{ httpNode }

func openDynamoKV(endpoint string, connections int) (store, error) {
	node := newHTTPNode(endpoint, connections)
	if *routing {
		return dynamokv{node}, loadRoutes(node, connections)
	}
	return dynamokv{node}, nil
}

// Each key is written once, so the node need not read it first. Without a request ID, a retry could store the value
// again as a sibling.
func (s dynamokv) put(ctx context.Context, key string, value []byte) error {
	_, _, err := s.call(ctx, http.MethodPut, key, value, "X-Dynamo-Context", "none", "X-Dynamo-Request-Id", key)
	return err
}

func (s dynamokv) get(ctx context.Context, key string) ([]byte, error) {
	value, _, err := s.call(ctx, http.MethodGet, key, nil)
	return value, err
}

var increment = []byte(`{"operations":[{"op":"increment","path":["count"],"by":1}]}`)

func (s dynamokv) change(mode string) func(context.Context, string, []byte) error {
	switch mode {
	case "overwrite":
		return func(ctx context.Context, key string, value []byte) error {
			_, _, err := s.call(ctx, http.MethodPut, key, value)
			return err
		}
	case "get-put":
		return func(ctx context.Context, key string, value []byte) error {
			_, read, err := s.call(ctx, http.MethodGet, key, nil)
			if err != nil && err != errSiblings {
				return err
			}
			_, _, putErr := s.call(ctx, http.MethodPut, key, value, "X-Dynamo-Context", read.Get("X-Dynamo-Context"))
			return cmp.Or(putErr, err)
		}
	case "conditional":
		return func(ctx context.Context, key string, value []byte) error {
			_, _, err := s.call(ctx, http.MethodPut, key, value, "If-Match", "*")
			return err
		}
	case "increment":
		return func(ctx context.Context, key string, _ []byte) error {
			_, _, err := s.call(ctx, http.MethodPost, key, increment, "Content-Type", "application/json")
			return err
		}
	}
	return nil
}

// The headers are pairs of a name and a value.
func (s dynamokv) call(ctx context.Context, method, key string, body []byte, headers ...string) ([]byte, http.Header, error) {
	if *routing {
		s.httpNode = ownerOf(key)
	}
	request, err := s.request(ctx, method, target(key), body)
	if err != nil {
		return nil, nil, err
	}
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	if user, password, isSet := strings.Cut(*credentials, ":"); isSet {
		request.SetBasicAuth(user, password)
	}
	return s.send(request)
}
