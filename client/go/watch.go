package dynamokv

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"time"
)

// How long one request waits for a change. It bounds the time to notice a node that has vanished without closing the
// connection, and is below the default timeouts of common proxies.
const watchWait = 10 * time.Second

// Watch yields the key's current entry, and then the latest one after each change, including a delete or an expiry.
// Intermediate states may be skipped. A missing key is not an error, but an entry for which [Entry.Exists] is false. The
// watch ends without an error when ctx ends. It accepts [OnError], [R] and [PR].
//
// The first read fails like [Client.Get]. After that, the watch retries on any node for as long as an error is
// retriable. An error that it yields is therefore final, and ends the loop.
func (c *Client) Watch(ctx context.Context, bucket, key string, options ...Option) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if err := c.watch(ctx, bucket, key, options, yield); err != nil && ctx.Err() == nil {
			yield(Entry{}, err)
		}
	}
}

// watch returns nil when the loop has been left.
func (c *Client) watch(ctx context.Context, bucket, key string, options []Option, yield func(Entry, error) bool) error {
	var etag string
	var last *endpoint
	for failures := 0; ; {
		read, err := newCall(http.MethodGet, bucket, key, watchOptions, options)
		if err != nil {
			return err
		}
		if etag != "" {
			read.waitForChange(etag, watchWait)
		}
		// Stay with one node, which keeps reading the same replicas. Another node could miss a write that is still in
		// flight, and the watch would go back to the previous value for a moment.
		read.lane, read.preferred = watchLane, last
		entry, err := c.fetchEntry(ctx, read)
		last = read.servedBy
		var failed *Error
		switch {
		case errors.As(err, &failed) && failed.Retriable && etag != "" && ctx.Err() == nil:
			if read.onError != nil {
				read.onError(err)
			}
			sleep(ctx, max(backoff(failures), min(failed.retryAfter, watchWait)))
			failures++
		case err != nil:
			return err
		case entry.Siblings == nil:
			failures = 0
		case entry.ETag == "" || entry.ETag == etag:
			// Continuing would poll without ever waiting.
			return failure("invalid_response", "%s did not return a usable ETag; does a proxy alter the header?", last.url)
		case !yield(entry, nil):
			return nil
		default:
			etag, failures = entry.ETag, 0
		}
	}
}

// waitForChange makes a get wait until the key has another ETag, or else end with the status 304.
func (c *call) waitForChange(etag string, wait time.Duration) {
	c.lane, c.wait = watchLane, wait
	c.query.Set("wait_ms", fmt.Sprint(wait.Milliseconds()))
	c.header.Set("If-None-Match", etag)
}
