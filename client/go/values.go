package dynamokv

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"time"
)

const (
	jsonType = "application/json"
	// As an expiry or the limit of renewals, this time in Unix milliseconds means that there is none.
	neverMs = "253402300799999"
)

// An Entry is a key as one read has shown it.
type Entry struct {
	// Siblings is empty if the key is missing, and has several values after concurrent writes.
	Siblings []Sibling
	// Context is for [Replacing]. A missing key has one too, but a document does not.
	Context string
	// ETag is for [IfMatch].
	ETag string
}

// A Sibling is one value of a key. A time is zero if the value has no such limit.
type Sibling struct {
	Value                             []byte
	ContentType                       string
	Modified, Expires, RenewableUntil time.Time
}

// Exists reports whether the key has a value.
func (e Entry) Exists() bool { return len(e.Siblings) > 0 }

// Value returns the key's only value, or else [ErrNotFound] or [ErrSiblings].
func (e Entry) Value() ([]byte, error) {
	switch len(e.Siblings) {
	case 0:
		return nil, failure("key_not_found", "the key has no value")
	case 1:
		return e.Siblings[0].Value, nil
	}
	return nil, failure("siblings_unresolved", "the key has %d values; merge them with Client.Update", len(e.Siblings))
}

// Decode parses the key's only value as JSON into v. It fails like [Entry.Value]. Unlike json.Unmarshal, it first sets
// v to its zero value, so that what has been removed since an earlier read does not stay in v.
func (e Entry) Decode(v any) error {
	if target := reflect.ValueOf(v); target.Kind() == reflect.Pointer && !target.IsNil() {
		target.Elem().SetZero()
	}
	value, err := e.Value()
	if err != nil {
		return err
	}
	return unreadable(json.Unmarshal(bytes.TrimPrefix(value, []byte("\uFEFF")), v))
}

func unreadable(err error) error {
	if err == nil {
		return nil
	}
	return &Error{Code: "unreadable_value", Message: err.Error(), cause: err}
}

// A Version identifies what a put has written, so that the next write needs no read.
type Version struct {
	Context, ETag string
	// FencingToken rises with each conditional put of the key. It is 0 after other puts.
	FencingToken int64
}

// Get reads a key. A missing key is not an error, but an Entry without siblings. It accepts [Consistent], [R] and [PR].
func (c *Client) Get(ctx context.Context, bucket, key string, options ...Option) (Entry, error) {
	call, err := newCall(http.MethodGet, bucket, key, getOptions, options)
	if err != nil {
		return Entry{}, err
	}
	return c.fetchEntry(ctx, call)
}

// fetchEntry asks for the siblings format, which has the status 200 for any number of values. If a watch has seen no
// change, the entry has only its ETag.
func (c *Client) fetchEntry(ctx context.Context, call *call) (entry Entry, err error) {
	call.header.Set("Accept", acceptSiblings)
	call.accepts = func(r *response) (isEntry bool) {
		if r.status == http.StatusOK {
			entry, isEntry = parseEntry(r)
			return isEntry
		}
		entry = Entry{ETag: r.header("ETag")}
		return call.wait > 0 && r.status == http.StatusNotModified
	}
	if _, err := c.send(ctx, call); err != nil {
		return Entry{}, err
	}
	return entry, nil
}

// Put overwrites the values of a key, unless it has [Replacing], [IfMatch] or [IfAbsent]. It also accepts
// [ContentType] (default: application/octet-stream), [TTL], [NoExpiry], [MaxAge], [Repeat] and the quorums.
func (c *Client) Put(ctx context.Context, bucket, key string, value []byte, options ...Option) (Version, error) {
	if isDocumentBucket(bucket) {
		return Version{}, wrongKind(bucket)
	}
	call, err := newCall(http.MethodPut, bucket, key, putOptions, options)
	if err != nil {
		return Version{}, err
	}
	return c.put(ctx, call, value)
}

// PutJSON is like [Client.Put], but stores the value as JSON. It refuses two things that json.Marshal would silently
// change: a string that is not UTF-8, and a struct of which no field is exported, such as most errors.
func (c *Client) PutJSON(ctx context.Context, bucket, key string, value any, options ...Option) (Version, error) {
	body, err := encode(value)
	if err != nil {
		return Version{}, err
	}
	return c.Put(ctx, bucket, key, body, append([]Option{ContentType(jsonType)}, options...)...)
}

func (c *Client) put(ctx context.Context, call *call, value []byte) (Version, error) {
	call.body = value
	r, err := c.send(ctx, call)
	if err != nil {
		return Version{}, err
	}
	token, _ := strconv.ParseInt(r.header("X-Dynamo-Fencing-Token"), 10, 64)
	return Version{r.header("X-Dynamo-Context"), r.header("ETag"), token}, nil
}

// Delete removes all values of a key, unless it has [Replacing] or [IfMatch]. A missing key is not an error. It also
// accepts [Repeat] and the quorums.
func (c *Client) Delete(ctx context.Context, bucket, key string, options ...Option) error {
	call, err := newCall(http.MethodDelete, bucket, key, deleteOptions, options)
	if err == nil {
		_, err = c.send(ctx, call)
	}
	return err
}

// Renew extends the life of a value or a document by the bucket's default TTL or by [TTL], up to its maximum age. It
// returns the new expiry, which is zero if there is none. It fails with [ErrNotFound] after an expiry or a delete, and
// with [ErrNotRenewable] at the maximum age, or if a value has none. It also accepts [W] and [PW].
func (c *Client) Renew(ctx context.Context, bucket, key string, options ...Option) (time.Time, error) {
	call, err := newCall(http.MethodPatch, bucket, key, renewOptions, options)
	if err != nil {
		return time.Time{}, err
	}
	r, err := c.send(ctx, call)
	if err != nil {
		return time.Time{}, err
	}
	expires, _ := time.Parse(time.RFC3339, r.header("X-Dynamo-Expires"))
	return expires, nil
}

// NoChange is returned by the function of an update to write nothing. The update then succeeds.
var NoChange = errors.New("dynamokv: no change")

// Update reads a key, and atomically replaces all its siblings with the result of change. If the key has changed
// meanwhile, it starts over, so change must have no side effects. After 30 lost races, it fails with
// [ErrConditionFailed]. An error from change ends the update, and is returned unless it is [NoChange].
//
// The value keeps its expiry, maximum age and content type, unless [TTL], [NoExpiry], [MaxAge] or [ContentType] gives it
// new ones. Quorums are accepted only with [NonAtomic]. Documents are refused, because they merge concurrent changes
// only through [Document.Update].
func (c *Client) Update(ctx context.Context, bucket, key string, change func(Entry) ([]byte, error), options ...Option) error {
	return c.update(ctx, bucket, key, "", change, options)
}

// UpdateJSON is like [Client.Update] for a JSON value, which change modifies in place. If the key is missing, change gets
// the zero value. Siblings fail with [ErrSiblings]. UpdateJSON returns the value as change has left it.
//
// Fields that T lacks are dropped. A number in an interface is a json.Number, so that it is written back unrounded.
func UpdateJSON[T any](ctx context.Context, c *Client, bucket, key string, change func(value *T, exists bool) error,
	options ...Option) (T, error) {
	var value, zero T
	err := c.update(ctx, bucket, key, jsonType, func(entry Entry) ([]byte, error) {
		value = zero
		if entry.Exists() {
			// Unlike a Decoder, this refuses text after the value.
			var raw json.RawMessage
			if err := entry.Decode(&raw); err != nil {
				return nil, err
			}
			decoder := json.NewDecoder(bytes.NewReader(raw))
			decoder.UseNumber()
			if err := decoder.Decode(&value); err != nil {
				return nil, unreadable(err)
			}
		}
		if err := change(&value, entry.Exists()); err != nil {
			return nil, err
		}
		return encode(&value)
	}, options)
	if err != nil {
		return zero, err
	}
	return value, nil
}

func (c *Client) update(ctx context.Context, bucket, key, defaultType string, change func(Entry) ([]byte, error),
	options []Option) error {
	if isDocumentBucket(bucket) {
		return wrongKind(bucket)
	}
	for round := 1; ; round++ {
		put, err := newCall(http.MethodPut, bucket, key, updateOptions, options)
		if err != nil {
			return err
		}
		read := only(readOptions, options)
		if !put.nonAtomic {
			if len(only(writeOptions, options)) > 0 {
				return invalid("an atomic update uses a majority of the owners: omit the quorums, or pass NonAtomic")
			}
			// After NoChange, there is no put whose condition would catch a stale read.
			read = []Option{Consistent()}
		} else if put.query.Get("pr") == "0" {
			return invalid("an update with PR(0) could overwrite a value that it has not read")
		}
		entry, err := c.Get(ctx, bucket, key, read...)
		if err != nil {
			return err
		}
		// A value written over a lease would expire with it, or be deleted by its release.
		if slices.ContainsFunc(entry.Siblings, func(s Sibling) bool { return s.ContentType == leaseType }) {
			return invalid("%s/%s holds a lease; keep the data that it protects under another key", bucket, key)
		}
		keepMetadata(put, entry.Siblings, defaultType)
		value, err := change(entry)
		if errors.Is(err, NoChange) {
			return nil
		} else if err != nil {
			return err
		}
		guard := IfMatch(entry.ETag)
		if put.nonAtomic {
			guard = Replacing(entry.Context)
		}
		if err := guard.apply(put); err != nil {
			return err
		}
		_, err = c.put(ctx, put, value)
		// If the put may have been applied, starting over could make the change twice.
		var failed *Error
		if !errors.As(err, &failed) || failed.MaybeApplied || round == 30 ||
			(failed.Code != "precondition_failed" && failed.Code != "too_many_siblings") {
			return err
		}
		sleep(ctx, backoff(round))
	}
}

// keepMetadata gives a put the content type and the latest times of the siblings, where it has none of its own.
func keepMetadata(put *call, siblings []Sibling, contentType string) {
	var expires, limit time.Time
	isPermanent, hasLimit := false, false
	for _, s := range siblings {
		contentType = s.ContentType
		isPermanent, hasLimit = isPermanent || s.Expires.IsZero(), hasLimit || !s.RenewableUntil.IsZero()
		expires, limit = later(expires, s.Expires), later(limit, later(s.Expires, s.RenewableUntil))
	}
	if contentType != "" && put.header.Get("Content-Type") == "" {
		put.header.Set("Content-Type", contentType)
	}
	hasTTL, hasMaxAge := put.query.Has("ttl_s"), put.query.Has("max_age_s")
	switch {
	case len(siblings) == 0 || put.query.Get("ttl_s") == "0":
	case isPermanent:
		// It must not get the bucket's default TTL.
		if !hasTTL && !hasMaxAge {
			put.query.Set("expires_ms", neverMs)
			put.query.Set("renewable_until_ms", neverMs)
		}
	default:
		if !hasTTL {
			put.query.Set("expires_ms", unixMs(expires))
		}
		if !hasMaxAge && hasLimit {
			put.query.Set("renewable_until_ms", unixMs(limit))
		} else if !hasMaxAge && !hasTTL {
			put.query.Set("renewable_until_ms", neverMs)
		}
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func unixMs(t time.Time) string { return strconv.FormatInt(t.UnixMilli(), 10) }
