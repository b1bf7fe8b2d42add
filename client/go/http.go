package dynamokv

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"
)

// BaseURL is the server to give to a generated client that sends its requests through [Client.Do].
const BaseURL = "http://dynamokv.invalid"

const (
	requestIDHeader = "X-Dynamo-Request-Id"
	// Fits the largest siblings, both in base64 and as text.
	maxResponseBytes = 64 << 20
)

// Do sends any request of the HTTP API with the client's endpoints, credentials and retries. It ignores the scheme and
// host of the URL. A timeout_ms in the query replaces the client's Timeout, and a wait_ms is added to it.
//
// Unlike http.Client, it returns a response only for a 2xx status, 300 and 304. Any other is an [*Error], because a
// response could not tell whether an earlier attempt was applied.
func (c *Client) Do(request *http.Request) (*http.Response, error) {
	call := &call{method: request.Method, path: request.URL.EscapedPath(), header: request.Header}
	var err error
	if request.Body != nil {
		defer request.Body.Close()
		if call.body, err = io.ReadAll(request.Body); err != nil {
			return nil, invalid("cannot read the body of the request: %v", err)
		}
	}
	if call.query, err = url.ParseQuery(request.URL.RawQuery); err != nil {
		return nil, invalid("%v", err)
	}
	if request.Header.Get(requestIDHeader) != "" {
		return nil, invalid("omit %s: the client chooses the ID, and does the retries", requestIDHeader)
	}
	call.timeout, _ = time.ParseDuration(call.query.Get("timeout_ms") + "ms")
	call.query.Del("timeout_ms")
	call.wait, _ = time.ParseDuration(call.query.Get("wait_ms") + "ms")
	if call.wait > 0 {
		call.lane = watchLane
	}
	// A proxy's login page has no request ID.
	call.accepts = func(r *response) bool {
		return (r.status <= 300 || r.status == http.StatusNotModified) && r.header(requestIDHeader) != ""
	}
	r, err := c.send(request.Context(), call)
	if err != nil {
		return nil, err
	}
	r.plain.Body = io.NopCloser(bytes.NewReader(r.body))
	return r.plain, nil
}

// A response has been read entirely, so that the timeout covers it and its connection is free again.
type response struct {
	status int
	body   []byte
	plain  *http.Response // It is nil if the response has come on a stream.
	head   string         // The lines of its headers in that case.
}

func (r *response) header(name string) string {
	if r.plain != nil {
		return r.plain.Header.Get(name)
	}
	return findHeader(r.head, name)
}

// exchange sends one request, and sends it again only if its password has been rotated. It gives up at the time until,
// which a watch's wait delays.
func (c *Client) exchange(ctx context.Context, call *call, e *endpoint, until time.Time) (*response, *Error) {
	started := time.Now()
	// The node gets a little less time, so that its error arrives and says whether the write may have been applied.
	target := call.path + "?timeout_ms=" + strconv.FormatInt(max(1, until.Sub(started).Milliseconds()*95/100), 10)
	if len(call.query) > 0 {
		target += "&" + call.query.Encode()
	}
	until = until.Add(call.wait)
	for sent, isRotated := started, false; ; sent, isRotated = time.Now(), true {
		login := *c.login.Load()
		r, isSent, err := (*response)(nil), false, errNoStream
		if call.isStreamed {
			r, isSent, err = e.streamer.roundTrip(ctx, call, target, login, until)
		}
		if err == errNoStream {
			r, isSent, err = e.roundTrip(ctx, call, target, login, until)
		}
		if err != nil {
			failed := transportError(ctx, e, err, isSent, until)
			failed.MaybeApplied = call.writes() && isSent
			if failed.Code == "timeout" && ctx.Err() == nil && e.lastAnswer().Before(started) {
				// The idle connections may lead to the same frozen node. One that answers other requests is only busy.
				e.closeIdleConnections()
			}
			return nil, failed
		}
		e.recordAnswer()
		if r.plain == nil && r.status < 500 {
			c.pace.record(sent)
		}
		if text := r.header("X-Dynamo-Time-Ms"); text != "" {
			if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
				c.clock.record(time.UnixMilli(ms), sent)
			}
		}
		if (call.accepts == nil && r.status == http.StatusNoContent) || (call.accepts != nil && call.accepts(r)) {
			return r, nil
		}
		if r.status != http.StatusUnauthorized || isRotated || !c.reloadLogin(login) {
			return nil, responseError(call, e, r)
		}
	}
}

// roundTrip sends the call as a plain request, and reports whether it has got a connection.
func (e *endpoint) roundTrip(ctx context.Context, call *call, target string, login login, until time.Time) (*response, bool, error) {
	limited, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	// net/http asks for a second connection only for a read, or if it has written nothing to the first.
	var isSent atomic.Bool
	need := &connectionNeed{isSent: &isSent, ended: limited.Done()}
	traced := httptrace.WithClientTrace(context.WithValue(limited, connectionNeedKey{}, need), &httptrace.ClientTrace{
		GetConn: func(string) { isSent.Store(false) },
		GotConn: func(httptrace.GotConnInfo) { isSent.Store(true) },
	})
	request, err := http.NewRequestWithContext(traced, call.method, e.url+target, bytes.NewReader(call.body))
	if err != nil {
		return nil, false, invalid("%v", err)
	}
	maps.Copy(request.Header, call.header)
	// With either of these, net/http would resend a write by itself.
	request.Header.Del("Idempotency-Key")
	request.Header.Del("X-Idempotency-Key")
	call.eachOwnHeader(request.Header.Set)
	login.authorize(request)
	r, err := roundTrip(e.transports[call.lane], request)
	return r, isSent.Load(), err
}

// eachOwnHeader yields the headers that the client adds to the present attempt, apart from the credentials.
func (c *call) eachOwnHeader(yield func(name, value string)) {
	if c.clusterID != "" {
		yield("X-Dynamo-Cluster", c.clusterID)
	}
	if c.id != "" {
		yield(requestIDHeader, c.id)
	}
	if c.isStamped() {
		yield("X-Dynamo-Attempt", strconv.Itoa(c.attempt))
		if !c.firstSent.IsZero() {
			yield("X-Dynamo-First-Sent-Ms", unixMs(c.firstSent))
		}
	}
}

// roundTrip uses no http.Client, and so follows no redirects.
func roundTrip(transport *http.Transport, request *http.Request) (*response, error) {
	r, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer r.Body.Close()
	body, err := io.ReadAll(http.MaxBytesReader(nil, r.Body, maxResponseBytes))
	return &response{status: r.StatusCode, body: body, plain: r}, err
}

func transportError(ctx context.Context, e *endpoint, err error, isSent bool, until time.Time) *Error {
	if refused, ok := err.(*Error); ok {
		return refused
	}
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return &Error{Code: "aborted", Message: "canceled by the caller", cause: ctx.Err()}
	case ctx.Err() != nil || !time.Now().Before(until):
		return e.timeoutError()
	case errors.As(err, new(*http.MaxBytesError)):
		return failure("invalid_response", "the response from %s is over %d MiB; is it a DynamoKV node?", e.url, maxResponseBytes>>20)
	case !isSent:
		return &Error{Code: "unreachable", Message: fmt.Sprintf("cannot connect to %s: %v", e.url, err), Retriable: true, cause: err}
	}
	return &Error{Code: "connection_lost", Message: fmt.Sprintf("no complete response from %s: %v", e.url, err), Retriable: true, cause: err}
}

func (e *endpoint) timeoutError() *Error {
	return &Error{Code: "timeout", Message: e.url + " did not respond in time", Retriable: true, cause: context.DeadlineExceeded}
}

func responseError(call *call, e *endpoint, r *response) *Error {
	var reply struct {
		Error struct {
			Code, Message string
			MaybeApplied  *bool
		}
	}
	status := r.status
	err := failure("invalid_response", "%s returned an unexpected response with status %d; is it a DynamoKV node?", e.url, status)
	// A 5xx status that does not say otherwise may come from a proxy, after the node has accepted the write.
	maybeApplied := status >= 500
	switch {
	case json.Unmarshal(r.body, &reply) == nil && reply.Error.Code != "" && reply.Error.Message != "":
		err.Code, err.Message = reply.Error.Code, reply.Error.Message
		if reply.Error.MaybeApplied != nil {
			maybeApplied = *reply.Error.MaybeApplied
		}
	case status >= 500:
		err.Code = "server_error"
	case status == http.StatusNotFound && call.method == http.MethodHead && r.header("X-Dynamo-Owners") != "":
		// The response to a HEAD has no body, but only a node counts the owners of a key.
		err = failure("key_not_found", "the key has no value")
	}
	err.Status, err.MaybeApplied = status, call.writes() && maybeApplied
	err.Retriable = status >= 500 || status == http.StatusTooManyRequests || err.Code == "stamp_refused"
	err.retryAfter, _ = time.ParseDuration(r.header("Retry-After") + "s")
	if err.Code == "precondition_failed" {
		err.ETag = r.header("ETag")
	}
	return err
}
