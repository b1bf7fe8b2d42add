package dynamokv

import (
	"context"
	"net/http"
	"slices"
	"strings"
)

// A Document is a handle to a JSON value whose counters, sets and maps merge concurrent updates.
type Document struct {
	client      *Client
	bucket, key string
	options     []Option
}

const documentOptions = writeOptions + expiryOptions + " IfExists"

// Document returns a handle, without sending a request. The name of the bucket must end in ".doc". It accepts [TTL],
// [NoExpiry], [MaxAge], [IfExists], [Repeat] and the quorums, and each method uses those that apply to it. A handle with
// Repeat is good for that one write only.
func (c *Client) Document(bucket, key string, options ...Option) Document {
	return Document{c, bucket, key, slices.Clone(options)}
}

// Update applies 1 to 100 operations together or not at all, and returns the entire document afterward. That has no
// siblings if nothing is left. No path may be a prefix of another. If a path holds another type, the code of the error
// is wrong_type.
func (d Document) Update(ctx context.Context, operations ...Operation) (Entry, error) {
	call, err := d.newCall(http.MethodPost, documentOptions)
	if err != nil {
		return Entry{}, err
	}
	list := make([]map[string]any, len(operations))
	for i, operation := range operations {
		list[i] = operation.fields
	}
	if call.body, err = encode(map[string]any{"operations": list}); err != nil {
		return Entry{}, err
	}
	call.header.Set("Content-Type", jsonType)
	return d.client.fetchEntry(ctx, call)
}

// Get decodes the document into v, or fails with [ErrNotFound].
func (d Document) Get(ctx context.Context, v any) error {
	call, err := d.newCall(http.MethodGet, readOptions)
	if err != nil {
		return err
	}
	entry, err := d.client.fetchEntry(ctx, call)
	if err != nil {
		return err
	}
	return entry.Decode(v)
}

// Put replaces the whole document and its lifetime. Concurrent updates are lost with the old document, so never put
// back what you have read: use [Document.Update].
func (d Document) Put(ctx context.Context, value any) error {
	call, err := d.newCall(http.MethodPut, documentOptions)
	if err != nil {
		return err
	}
	if call.query.Has("if_exists") {
		return invalid("a put cannot honor IfExists, and would recreate a deleted document: use Path{}.Set")
	}
	if call.body, err = encode(value); err != nil {
		return err
	}
	call.header.Set("Content-Type", jsonType)
	_, err = d.client.send(ctx, call)
	return err
}

// Delete removes the whole document. Concurrent updates are lost too, whereas [Path.Take] and [Path.Unset] keep them.
func (d Document) Delete(ctx context.Context) error {
	call, err := d.newCall(http.MethodDelete, writeOptions)
	if err == nil {
		_, err = d.client.send(ctx, call)
	}
	return err
}

func (d Document) newCall(method, used string) (*call, error) {
	if !isDocumentBucket(d.bucket) {
		return nil, failure("wrong_bucket_kind", `%s is not a bucket of documents, whose name ends in ".doc"`, d.bucket)
	}
	if _, err := newCall(method, d.bucket, d.key, documentOptions, d.options); err != nil {
		return nil, err
	}
	return newCall(method, d.bucket, d.key, used, only(used, d.options))
}

func isDocumentBucket(bucket string) bool { return strings.HasSuffix(bucket, ".doc") }

func wrongKind(bucket string) error {
	return failure("wrong_bucket_kind", "%s is a bucket of documents: use Client.Document", bucket)
}

// A Path has up to eight names that lead from the root of a document to a field. Path{} is the whole document, and a
// nil Path is refused.
type Path []string

// An Operation is one change of a document. The methods of [Path] create it.
type Operation struct{ fields map[string]any }

// Set replaces everything at the path with a value, which is encoded as JSON.
func (p Path) Set(value any) Operation { return p.operation("set", "value", value) }

// Unset removes everything at the path. A missing field is not an error.
func (p Path) Unset() Operation { return Operation{map[string]any{"op": "unset", "path": p}} }

// Increment adds an amount, which may be negative, to a counter. A missing counter starts at 0.
func (p Path) Increment(by int64) Operation { return p.operation("increment", "by", by) }

// Take subtracts a positive amount from a counter, and unsets it if that leaves 0 or less.
func (p Path) Take(by int64) Operation { return p.operation("take", "by", by) }

// Add adds strings to a set.
func (p Path) Add(members ...string) Operation { return p.operation("add", "members", members) }

// Remove removes strings from a set. A missing member is not an error.
func (p Path) Remove(members ...string) Operation { return p.operation("remove", "members", members) }

func (p Path) operation(op, name string, argument any) Operation {
	return Operation{map[string]any{"op": op, "path": p, name: argument}}
}
