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
	if *deadline != 0 {
		return httpNode{&http.Client{Transport: newPool(endpoint, connections, false)}, endpoint}
	}
	transport := &http.Transport{MaxConnsPerHost: connections, MaxIdleConnsPerHost: connections, DisableCompression: true}
	return httpNode{&http.Client{Transport: transport}, endpoint}
}

func (n httpNode) request(ctx context.Context, method, target string, body []byte) (*http.Request, error) {
	return http.NewRequestWithContext(ctx, method, "http://"+n.endpoint+target, bytes.NewReader(body))
}

// Returns the body and the headers. Any status but 2xx is an error.
func (n httpNode) send(request *http.Request) ([]byte, http.Header, error) {
	response, err := n.client.Do(request)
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

// Like other clients, it closes the connection of a request that times out.
func (p *pool) RoundTrip(request *http.Request) (response *http.Response, err error) {
	err = p.use(request.Context(), func(c *connection) (bool, error) {
		response, err = c.exchange(request)
		return err == nil && !response.Close, err
	})
	return response, err
}

// Reads the entire body, so that the connection is free afterwards.
func (c *connection) exchange(request *http.Request) (*http.Response, error) {
	if err := request.Write(c.buffers); err != nil {
		return nil, err
	}
	if err := c.buffers.Flush(); err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(c.buffers.Reader, request)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	return response, nil
}
