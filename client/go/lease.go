package dynamokv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"time"
)

const (
	leaseType = "application/vnd.dynamokv.lease+json"
	// A waiter delays its claim of a free key by up to yieldSteps steps, and by one step less for each holder that it
	// has waited for. Those that have waited longest thus tend to win. The other clients use the same figures.
	yieldSteps = 4
	yieldStep  = 30 * time.Millisecond
)

// A claim is the value of a lease's key. It has the same form in all clients.
type claim struct {
	Holder string `json:"holder"`
	ID     string `json:"id"`
}

type lease struct {
	client            *Client
	bucket, key, path string
	ttl               time.Duration
	claim             claim
	etag              string
	extended          time.Time // When the last successful write was started. Its TTL cannot have begun earlier.
}

// WithLease acquires a lock that expires if its holder crashes, runs work, and releases the lock. It extends the lease
// until work has returned, even after ctx has ended. The key must be used for nothing else. It accepts [TTL] (default:
// ten seconds) and [Wait], after which it fails with [ErrLeaseHeld]. If the release fails, the lease expires.
//
// If the lease is lost, the context of work is canceled, and the result is [ErrLeaseLost] joined with the error of
// work. A holder can stall and notice too late. So send the fencing token, which is higher than that of every earlier
// holder, to the resource that the lease protects, and let that refuse lower ones.
func (c *Client) WithLease(ctx context.Context, bucket, key string,
	work func(ctx context.Context, fencingToken int64) error, options ...Option) (err error) {
	settings, err := newCall(http.MethodPut, bucket, key, leaseOptions, options)
	if err != nil {
		return err
	}
	l := &lease{client: c, bucket: bucket, key: key, path: settings.path}
	l.ttl, _ = time.ParseDuration(cmp.Or(settings.query.Get("ttl_s"), "10") + "s")
	wait := 2 * l.ttl
	if settings.leaseWait != nil {
		wait = *settings.leaseWait
	}
	token, err := l.acquire(ctx, wait)
	if err != nil {
		return err
	}
	acquired := l.extended

	background := context.WithoutCancel(ctx)
	holding, stop := context.WithCancel(background)
	workCtx, cancelWork := context.WithCancelCause(ctx)
	ended := make(chan error, 1)
	go func() {
		lost := l.keepAlive(holding)
		cancelWork(lost)
		ended <- lost
	}()
	// This is deferred so that a panic does not leave the lease held forever.
	defer func() {
		stop()
		lost := <-ended
		if lost == nil && !l.release(background) {
			lost = l.lost("it was deleted or taken over", nil)
		}
		if lost != nil {
			err = errors.Join(lost, err)
		}
		// Otherwise a loop that releases and acquires the lease would starve all waiters.
		yield := min(time.Since(acquired), yieldSteps*yieldStep)
		c.released.Store(l.path, time.Now().Add(yield))
		time.AfterFunc(yield, func() { c.released.Delete(l.path) })
	}()
	return work(workCtx, token)
}

func (l *lease) acquire(ctx context.Context, wait time.Duration) (token int64, err error) {
	started := time.Now()
	var yield time.Duration
	if until, ok := l.client.released.Load(l.path); ok {
		yield = time.Until(until.(time.Time))
	}
	var other claim
	seen := Entry{ETag: `W/"none"`}
	for steps := yieldSteps; ; {
		// The watch is short, because a frozen node is noticed only after it.
		patience := min(wait-time.Since(started), time.Second)
		if !seen.Exists() {
			// Like the other clients, yield with a watch. A sleep ends sooner, and so would win most turns.
			patience = min(patience, yield)
		}
		var entry Entry
		if patience > 0 {
			entry, err = l.watch(ctx, seen.ETag, patience)
		}
		if err == nil && entry.Siblings == nil && !seen.Exists() {
			if token, err = l.tryClaim(ctx); token > 0 || err != nil {
				return token, err
			}
			// The winner may already have released the lease, so only look.
			entry, err = l.watch(ctx, seen.ETag, 0)
		}
		if err != nil {
			return 0, err
		}
		if entry.Siblings != nil {
			seen = entry
		}
		if slices.ContainsFunc(seen.Siblings, func(s Sibling) bool { return s.Expires.IsZero() }) {
			return 0, invalid("%s/%s has a value that is no lease; a lease needs a key of its own", l.bucket, l.key)
		}
		var current claim
		if seen.Decode(&current) == nil && current != other {
			other, steps = current, max(1, steps-1)
		}
		if time.Since(started) >= wait {
			held := failure("lease_held", "%s/%s is held by %s, and was not released within %v; to wait longer, pass Wait",
				l.bucket, l.key, cmp.Or(other.Holder, "someone else"), wait)
			held.Retriable = true
			return 0, held
		}
		yield = time.Duration(steps)*yieldStep - rand.N(yieldStep)
	}
}

// watch returns an entry whose Siblings are nil if the key keeps its ETag.
func (l *lease) watch(ctx context.Context, etag string, wait time.Duration) (Entry, error) {
	call, _ := newCall(http.MethodGet, l.bucket, l.key, "", nil)
	call.waitForChange(etag, max(wait, time.Millisecond))
	return l.client.fetchEntry(ctx, call)
}

// tryClaim returns the token 0 if the key is taken.
func (l *lease) tryClaim(ctx context.Context) (int64, error) {
	host, _ := os.Hostname()
	l.claim = claim{fmt.Sprintf("%s:%d", host, os.Getpid()), newID()}
	token, err := l.write(ctx, IfAbsent())
	if token > 0 && l.remaining() > 0 {
		return token, nil
	}
	// Remove a claim that cannot be used. If that fails too, it expires.
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.client.timeout)
	defer cancel()
	var failed *Error
	switch {
	case err == nil:
		l.release(cleanup)
		if token == 0 {
			return 0, failure("invalid_response", "no X-Dynamo-Fencing-Token; does a proxy remove it?")
		}
		return 0, nil
	case errors.As(err, &failed) && failed.MaybeApplied:
		// The put may still be in flight, so a retry first settles it.
		l.write(cleanup, IfAbsent(), Repeat(err))
		if isOurs, _ := l.isStillOurs(cleanup); isOurs {
			l.release(cleanup)
		}
	case errors.Is(err, ErrConditionFailed):
		return 0, nil
	}
	return 0, err
}

// keepAlive extends the lease until ctx ends, and returns an error if it was lost before that.
func (l *lease) keepAlive(ctx context.Context) error {
	var err error
	for {
		sleep(ctx, min(l.remaining(), max(50*time.Millisecond, l.ttl/3-time.Since(l.extended))))
		if l.remaining() <= 0 {
			return l.lost("it could not be extended in time", err)
		}
		if ctx.Err() != nil {
			return nil
		}
		extension, cancel := context.WithTimeout(ctx, l.remaining())
		isOurs := true
		if _, err = l.write(extension, IfMatch(l.etag)); errors.Is(err, ErrConditionFailed) {
			isOurs, err = l.isStillOurs(extension)
		}
		cancel()
		if err == nil && !isOurs {
			return l.lost("it was deleted or taken over", nil)
		}
	}
}

func (l *lease) write(ctx context.Context, options ...Option) (token int64, err error) {
	started := time.Now()
	options = append(options, ContentType(leaseType), TTL(l.ttl), MaxAge(l.ttl), forLease)
	version, err := l.client.PutJSON(ctx, l.bucket, l.key, l.claim, options...)
	if err == nil {
		l.etag, l.extended = version.ETag, started
	}
	return version.FencingToken, err
}

// release returns false if the claim is known to have been gone.
func (l *lease) release(ctx context.Context) bool {
	for range 3 {
		if !errors.Is(l.client.Delete(ctx, l.bucket, l.key, IfMatch(l.etag), forLease), ErrConditionFailed) {
			break
		}
		if isOurs, err := l.isStillOurs(ctx); err == nil && !isOurs {
			return false
		}
	}
	return true
}

// isStillOurs checks whether the key has this claim, and if so adopts its ETag. A false condition does not prove that
// the lease is lost, because an extension that failed or was interrupted may have changed the ETag.
func (l *lease) isStillOurs(ctx context.Context) (bool, error) {
	entry, err := l.client.Get(ctx, l.bucket, l.key, Consistent(), forLease)
	var current claim
	if err != nil || entry.Decode(&current) != nil || current.ID != l.claim.ID {
		return false, err
	}
	l.etag = entry.ETag
	return true, nil
}

// remaining leaves a tenth of the TTL for differences between the nodes' clocks. It consults both local clocks, because
// the monotonic one stops while the machine is suspended, and the wall clock can be set back.
func (l *lease) remaining() time.Duration {
	return l.ttl/10*9 - max(time.Since(l.extended), time.Since(l.extended.Round(0)))
}

func (l *lease) lost(reason string, cause error) error {
	if cause != nil {
		reason += " (" + cause.Error() + ")"
	}
	return failure("lease_lost", "the lease %s/%s is lost, because %s", l.bucket, l.key, reason)
}
