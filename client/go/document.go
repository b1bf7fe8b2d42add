package dynamokv

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"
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
	list := make([]json.RawMessage, len(operations))
	for i, operation := range operations {
		if operation.encoded == nil {
			return Entry{}, cmp.Or[error](operation.err, invalid("operation %d was not created by a method of Path", i))
		}
		list[i] = operation.encoded
	}
	if call.body, err = encode(map[string]any{"operations": list}); err != nil {
		return Entry{}, err
	}
	call.header.Set("Content-Type", jsonType)
	return d.client.fetchEntry(ctx, call)
}

// Get decodes the document into v as [Entry.Decode] does, or fails with [ErrNotFound].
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

// An Operation is one change of a document. The methods of [Path] create it, and copy their arguments. Names and
// members must be UTF-8.
type Operation struct {
	encoded json.RawMessage
	err     error
}

// Set replaces everything at the path with a value, which is encoded as JSON.
func (p Path) Set(value any) Operation { return p.operation("set", fields{"value": value}) }

// Unset removes everything at the path. A missing field is not an error.
func (p Path) Unset() Operation { return p.operation("unset", fields{}) }

// Increment adds an amount, which may be negative, to a counter. A missing counter starts at 0.
func (p Path) Increment(by int64) Operation { return p.operation("increment", fields{"by": by}) }

// Take subtracts a positive amount from a counter, and unsets it if that leaves 0 or less.
func (p Path) Take(by int64) Operation { return p.operation("take", fields{"by": by}) }

// Add adds strings to a set.
func (p Path) Add(members ...string) Operation { return p.operation("add", fields{"members": members}) }

// Remove removes strings from a set. A missing member is not an error.
func (p Path) Remove(members ...string) Operation {
	return p.operation("remove", fields{"members": members})
}

type fields map[string]any

// operation encodes at once, because a loop that collects operations may reuse its slices and maps.
func (p Path) operation(op string, f fields) Operation {
	members, _ := f["members"].([]string)
	for _, name := range slices.Concat([]string(p), members) {
		// The encoder would replace the invalid bytes, so that different names would become the same.
		if !utf8.ValidString(name) {
			return Operation{err: invalid("%q is not UTF-8; encode binary names and members, for example as hex", name)}
		}
	}
	f["op"], f["path"] = op, p
	encoded, err := encode(f)
	return Operation{encoded, err}
}
