package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
)

// httpNode is a client for a node with an HTTP API.
type httpNode struct {
	client   *http.Client
	endpoint string
}

func newHTTPNode(endpoint string, connections int) httpNode {
	transport := &http.Transport{MaxConnsPerHost: connections, MaxIdleConnsPerHost: connections, DisableCompression: true}
	return httpNode{&http.Client{Transport: transport}, endpoint}
}

func (n httpNode) request(ctx context.Context, method, target string, body []byte) (*http.Request, error) {
	return http.NewRequestWithContext(ctx, method, "http://"+n.endpoint+target, bytes.NewReader(body))
}

// Returns the body. Any status but 2xx is an error.
func (n httpNode) send(request *http.Request) ([]byte, error) {
	response, err := n.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode == http.StatusServiceUnavailable && response.Header.Get("Retry-After") != "" {
		err = fmt.Errorf("%w: %.300s", errRejected, body)
	} else if err == nil && response.StatusCode >= 300 {
		err = fmt.Errorf("%s: %.300s", response.Status, body)
	}
	return body, err
}
