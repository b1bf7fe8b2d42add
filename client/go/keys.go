package dynamokv

import (
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"net/url"
)

// Keys yields each key of a bucket that has a value, once and in no particular order. The client's Timeout applies to
// each page. It accepts [Prefix] and [R].
//
// An error ends the loop, and means that the listing is incomplete. If a key may be missing because it has no intact
// copy, that error is [ErrKeyLost], and comes after all the other keys.
func (c *Client) Keys(ctx context.Context, bucket string, options ...Option) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		hasGap := false
		for after := ""; ; {
			page, err := c.fetchKeys(ctx, bucket, after, options)
			if err != nil {
				yield("", err)
				return
			}
			for _, key := range page.Keys {
				if ctx.Err() != nil {
					yield("", contextError(ctx, "the listing was complete"))
					return
				}
				if !yield(string(key), nil) {
					return
				}
			}
			hasGap = hasGap || page.Unreadable > 0
			if after = page.Next; after == "" {
				break
			}
		}
		if hasGap {
			yield("", failure("key_lost",
				"keys may have been left out, because the cluster has some without an intact copy: run `dynamokv doctor`"))
		}
	}
}

type keyPage struct {
	Keys       []escapedName
	Next       string
	Unreadable int
}

// An escapedName is percent-encoded in JSON.
type escapedName string

func (n *escapedName) UnmarshalText(text []byte) error {
	name, err := url.PathUnescape(string(text))
	*n = escapedName(name)
	return err
}

func (c *Client) fetchKeys(ctx context.Context, bucket, after string, options []Option) (page keyPage, err error) {
	if bucket == "" {
		return page, invalid("the bucket must not be empty")
	}
	call, err := newCallTo(http.MethodGet, "/v1/kv/"+escape(bucket), keysOptions, options)
	if err != nil {
		return page, err
	}
	if after != "" {
		call.query.Set("after", after)
	}
	call.accepts = func(r *response) bool {
		page = keyPage{}
		return r.status == http.StatusOK && json.Unmarshal(r.body, &page) == nil && page.Keys != nil
	}
	_, err = c.send(ctx, call)
	return page, err
}
