package dynamokv

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// An Option modifies a call. A call refuses an option that it cannot honor, with the code invalid_argument.
type Option struct {
	name  string
	apply func(*call) *Error
}

// The names of the options that each kind of call accepts.
const (
	readOptions   = "R PR"
	getOptions    = "R PR Consistent"
	writeOptions  = "R PR W PW Repeat"
	deleteOptions = writeOptions + " Replacing IfMatch"
	expiryOptions = " TTL NoExpiry MaxAge"
	putOptions    = deleteOptions + expiryOptions + " IfAbsent ContentType"
	renewOptions  = "W PW TTL"
	updateOptions = "R PR W PW NonAtomic ContentType" + expiryOptions
	leaseOptions  = "TTL Wait"
	watchOptions  = readOptions + " OnError"
	keysOptions   = "R Prefix"
)

// Replacing makes a put or delete replace only the values of the read or write that returned this causal context.
// Values that were written concurrently stay as siblings. An empty context is refused.
func Replacing(context string) Option { return header("Replacing", "X-Dynamo-Context", context) }

// IfMatch makes a put or delete fail with [ErrConditionFailed] unless the key still has this ETag. An empty one is
// refused. Like every conditional request, it needs a majority of the key's owners.
func IfMatch(etag string) Option { return header("IfMatch", "If-Match", etag) }

// IfAbsent makes a put fail with [ErrConditionFailed] if the key has a value.
func IfAbsent() Option { return header("IfAbsent", "If-None-Match", "*") }

// Consistent makes a get see every conditional write that has finished. It needs a majority of the key's owners.
func Consistent() Option { return parameter("Consistent", "consistent", "true") }

// IfExists makes the update of a missing document fail with [ErrNotFound], instead of creating it.
func IfExists() Option { return parameter("IfExists", "if_exists", "true") }

// ContentType sets the media type of a value.
func ContentType(mediaType string) Option { return header("ContentType", "Content-Type", mediaType) }

// TTL makes a value expire after d, instead of the bucket's default TTL. It must be at least a second, and is rounded
// up to whole seconds.
func TTL(d time.Duration) Option { return seconds("TTL", "ttl_s", d) }

// NoExpiry makes a value permanent, in spite of the bucket's default TTL.
func NoExpiry() Option { return parameter("NoExpiry", "ttl_s", "0") }

// MaxAge sets how long after the write [Client.Renew] can keep a value alive. It has the same bounds as a TTL.
func MaxAge(d time.Duration) Option { return seconds("MaxAge", "max_age_s", d) }

// R sets how many replicas must respond to a read. The default is the cluster's.
func R(n int) Option { return parameter("R", "r", strconv.Itoa(n)) }

// W sets how many replicas must have a write on disk. The default is the cluster's.
func W(n int) Option { return parameter("W", "w", strconv.Itoa(n)) }

// PR sets how many of the R replicas must be owners of the key, and not fallback nodes.
func PR(n int) Option { return parameter("PR", "pr", strconv.Itoa(n)) }

// PW sets how many of the W replicas must be owners of the key, and not fallback nodes.
func PW(n int) Option { return parameter("PW", "pw", strconv.Itoa(n)) }

// NonAtomic makes [Client.Update] write with the context of its read instead of a condition, so it needs no majority.
// Concurrent updates leave siblings. In a ".lww" bucket the later one wins, and a concurrent delete defeats both.
func NonAtomic() Option {
	return Option{"NonAtomic", func(c *call) *Error { c.nonAtomic = true; return nil }}
}

// Wait sets how long [Client.WithLease] waits for another holder. With 0 it tries once. The default is twice the TTL.
func Wait(d time.Duration) Option {
	return Option{"Wait", func(c *call) *Error { c.leaseWait = &d; return nil }}
}

// OnError makes [Client.Watch] call report for each failed read that it will repeat. Until one succeeds, changes go
// unnoticed.
func OnError(report func(error)) Option {
	return Option{"OnError", func(c *call) *Error { c.onError = report; return nil }}
}

// Prefix limits [Client.Keys] to the keys that begin with it. This does not reduce the cluster's work.
func Prefix(prefix string) Option {
	if prefix == "" {
		return Option{"Prefix", func(*call) *Error { return nil }}
	}
	return parameter("Prefix", "prefix", prefix)
}

// forLease is accepted by every call.
var forLease = Option{"forLease", func(c *call) *Error { c.lane = leaseLane; return nil }}

// Repeat sends a write as a further attempt of the one that has failed with err, so that the two take effect once. All
// other arguments must be the same. After 50 seconds, it may fail with the code outcome_unknown. If err is nil, or says
// that nothing was applied, the call is a new write.
func Repeat(err error) Option {
	return Option{"Repeat", func(c *call) *Error {
		var failed *Error
		if err != nil && !errors.As(err, &failed) {
			return invalid("Repeat needs the error of the failed write, not %q", err)
		}
		if failed != nil && failed.MaybeApplied {
			c.id, c.firstSent, c.attempt, c.maybeApplied = failed.RequestID, failed.FirstSent, max(2, failed.nextAttempt), true
		}
		return nil
	}}
}

func header(name, key, value string) Option {
	return Option{name, func(c *call) *Error {
		if strings.TrimSpace(value) == "" || strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' }) {
			return invalid("%s needs a string of printable ASCII that is not empty, but got %q", name, value)
		}
		c.header.Set(key, value)
		return nil
	}}
}

func parameter(name, key, value string) Option {
	return Option{name, func(c *call) *Error { c.query.Set(key, value); return nil }}
}

func seconds(name, key string, d time.Duration) Option {
	if d < time.Second {
		return Option{name, func(*call) *Error { return invalid("%s must be at least a second, but is %v", name, d) }}
	}
	return parameter(name, key, strconv.FormatInt(int64((d-1)/time.Second+1), 10))
}

func (o Option) isIn(names string) bool { return slices.Contains(strings.Fields(names), o.name) }

// only returns those of the options that are among the names.
func only(names string, options []Option) []Option {
	return slices.DeleteFunc(slices.Clone(options), func(o Option) bool { return !o.isIn(names) })
}

// newCall prepares a request for a key, with options that must be among the accepted names.
func newCall(method, bucket, key, accepted string, options []Option) (*call, error) {
	if bucket == "" || key == "" {
		return nil, invalid("the bucket and the key must not be empty")
	}
	c, err := newCallTo(method, "/v1/kv/"+escape(bucket)+"/"+escape(key), accepted, options)
	if err == nil {
		c.isStreamed = true
	}
	return c, err
}

func newCallTo(method, path, accepted string, options []Option) (*call, error) {
	c := &call{method: method, path: path, query: url.Values{}, header: http.Header{}}
	for _, option := range options {
		if !option.isIn(accepted) && option.name != forLease.name {
			return nil, invalid("this call does not accept the option %q, but only: %s", option.name, accepted)
		}
		if err := option.apply(c); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func escape(name string) string {
	// A proxy would resolve these two.
	if name == "." || name == ".." {
		return strings.Repeat("%2E", len(name))
	}
	return url.PathEscape(name)
}
