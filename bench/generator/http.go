package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// httpNode sends plain requests to one node of DynamoKV, without retries.
type httpNode struct {
	client   *http.Client
	endpoint string
}

func openHTTP(endpoint string, connections int) (store, error) {
	node := newHTTPNode(endpoint, connections)
	if *routing {
		return node, loadRoutes(node, connections)
	}
	return node, nil
}

func newHTTPNode(endpoint string, connections int) httpNode {
	transport := &http.Transport{MaxConnsPerHost: connections, MaxIdleConnsPerHost: connections, DisableCompression: true}
	return httpNode{&http.Client{Transport: transport}, endpoint}
}

func target(key string) string {
	query := *level
	if *deadline != 0 {
		query = strings.TrimSuffix(fmt.Sprintf("timeout_ms=%d&%s", deadline.Milliseconds(), query), "&")
	}
	return strings.TrimSuffix("/v1/kv/"+*bucket+"/"+key+"?"+query, "?")
}

// Each key is written once, so the node need not read it first. Without a request ID, a retry could store the value
// again as a sibling.
func (s httpNode) put(ctx context.Context, key string, value []byte) error {
	_, _, err := s.call(ctx, http.MethodPut, key, value, "X-Dynamo-Context", "none", "X-Dynamo-Request-Id", key)
	return err
}

func (s httpNode) get(ctx context.Context, key string) ([]byte, error) {
	value, _, err := s.call(ctx, http.MethodGet, key, nil)
	return value, err
}

var increment = []byte(`{"operations":[{"op":"increment","path":["count"],"by":1}]}`)

func (s httpNode) change(mode string) func(context.Context, string, []byte) error {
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
func (s httpNode) call(ctx context.Context, method, key string, body []byte, headers ...string) ([]byte, http.Header, error) {
	if *routing {
		s = ownerOf(key)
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

func (s httpNode) request(ctx context.Context, method, target string, body []byte) (*http.Request, error) {
	return http.NewRequestWithContext(ctx, method, "http://"+s.endpoint+target, bytes.NewReader(body))
}

// Returns the body and the headers. Any status but 2xx is an error.
func (s httpNode) send(request *http.Request) ([]byte, http.Header, error) {
	response, err := s.client.Do(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode == http.StatusServiceUnavailable && response.Header.Get("Retry-After") != "" {
		err = fmt.Errorf("%w: %w: %.300s", errRejected, httpStatus(response.StatusCode), body)
	} else if err == nil && response.StatusCode == http.StatusMultipleChoices {
		err = errSiblings
	} else if err == nil && response.StatusCode >= 300 {
		err = fmt.Errorf("%w: %.300s", httpStatus(response.StatusCode), body)
	}
	return body, response.Header, err
}
