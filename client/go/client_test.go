package dynamokv_test

// These tests cover what only this client has. They need a cluster in DYNAMOKV_ENDPOINTS, whose bucket "expiring" has a
// default TTL. `make test-clients` provides that, and also runs the tests that all clients share (test/contract).

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	. "dynamokv.io/client/go"
)

var ctx = context.Background()

// connect returns a client and a new key.
func connect(t *testing.T) (*Client, string) {
	t.Parallel()
	config := must(FindBinding(""))
	config.Timeout = time.Minute
	return must(New(config)), fmt.Sprint(t.Name(), time.Now().UnixNano())
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func failsWith(t *testing.T, err error, code string) {
	t.Helper()
	if !errors.Is(err, &Error{Code: code}) {
		t.Errorf("got %v, want %s", err, code)
	}
}

func text(entry Entry, err error) string { return string(must(must(entry, err).Value())) }

func increment(n *int, _ bool) error { *n++; return nil }

func TestMistakesWriteNothing(t *testing.T) {
	db, key := connect(t)
	must(db.PutJSON(ctx, "b", key, 1))
	for _, option := range []Option{Replacing(""), IfMatch(""), IfMatch("a\nb"), TTL(0), TTL(30), IfExists(), {}, Repeat(errors.New("other"))} {
		failsWith(t, errorOf(db.PutJSON(ctx, "b", key, 2, option)), "invalid_argument")
		failsWith(t, db.Delete(ctx, "b", key, option), "invalid_argument")
	}
	failsWith(t, errorOf(UpdateJSON(ctx, db, "b", key, increment, W(1))), "invalid_argument")
	failsWith(t, errorOf(UpdateJSON(ctx, db, "b", key, func(*string, bool) error { return nil })), "unreadable_value")
	failsWith(t, db.Document("b", key).Put(ctx, 2), "wrong_bucket_kind")
	failsWith(t, db.WithLease(ctx, "b", key, nil), "invalid_argument")
	equal(t, text(db.Get(ctx, "b", key)), "1")

	failsWith(t, errorOf(UpdateJSON(ctx, db, "b.doc", key, increment, NonAtomic())), "wrong_bucket_kind")
	failsWith(t, errorOf(db.PutJSON(ctx, "b.doc", key, 1)), "wrong_bucket_kind")
	failsWith(t, db.Document("b.doc", key, IfExists()).Put(ctx, 1), "invalid_argument")
	failsWith(t, db.Document("b.doc", key, IfMatch(`"1"`)).Delete(ctx), "invalid_argument")
	failsWith(t, errorOf(db.Document("b.doc", key).Update(ctx, Path(nil).Set(1))), "invalid_operation")
	equal(t, must(db.Get(ctx, "b.doc", key)).Exists(), false)
}

func TestUpdateMergesSiblings(t *testing.T) {
	db, key := connect(t)
	missing := must(db.Get(ctx, "b", key))
	for _, value := range []string{"1", "2"} {
		must(db.Put(ctx, "b", key, []byte(value), Replacing(missing.Context), ContentType("text/plain"), W(3)))
	}
	failsWith(t, errorOf(UpdateJSON(ctx, db, "b", key, increment)), "siblings_unresolved")
	equal(t, db.Update(ctx, "b", key, func(e Entry) ([]byte, error) { return fmt.Append(nil, len(e.Siblings)), nil }), nil)
	merged := must(db.Get(ctx, "b", key))
	equal(t, text(merged, nil), "2")
	equal(t, merged.Siblings[0].ContentType, "text/plain")
	failsWith(t, db.Delete(ctx, "b", key, IfMatch(missing.ETag)), "precondition_failed")
	equal(t, db.Delete(ctx, "b", key, IfMatch(merged.ETag)), nil)
}

func TestConcurrentUpdatesAllCount(t *testing.T) {
	db, key := connect(t)
	var group sync.WaitGroup
	for range 8 {
		group.Add(1)
		go func() {
			defer group.Done()
			must(UpdateJSON(ctx, db, "b", key, increment))
		}()
	}
	group.Wait()
	equal(t, text(db.Get(ctx, "b", key, Consistent())), "8")
}

func TestUpdateKeepsTheLifetimeAndLargeNumbers(t *testing.T) {
	db, key := connect(t)
	const value = `{"id":9007199254740993}`
	for i, lifetime := range [][]Option{{NoExpiry()}, {TTL(time.Hour)}, {TTL(time.Hour), MaxAge(2 * time.Hour)}} {
		for j, mode := range [][]Option{nil, {NonAtomic()}} {
			key := fmt.Sprint(key, i, j)
			must(db.Put(ctx, "expiring", key, []byte(value), lifetime...))
			before := must(db.Get(ctx, "expiring", key)).Siblings[0]
			must(UpdateJSON(ctx, db, "expiring", key, func(*any, bool) error { return nil }, mode...))
			after := must(db.Get(ctx, "expiring", key)).Siblings[0]
			equal(t, string(after.Value), value)
			equal(t, after.Expires, before.Expires)
			equal(t, after.RenewableUntil, before.RenewableUntil)
		}
	}
}

func TestRenew(t *testing.T) {
	db, key := connect(t)
	failsWith(t, errorOf(db.Renew(ctx, "b", key, TTL(time.Hour))), "key_not_found")
	must(db.Put(ctx, "b", key, nil, TTL(time.Hour), MaxAge(2*time.Hour)))
	limit := must(db.Get(ctx, "b", key)).Siblings[0].RenewableUntil
	equal(t, must(db.Renew(ctx, "b", key, TTL(3*time.Hour))), limit)
	failsWith(t, errorOf(db.Renew(ctx, "b", key, TTL(3*time.Hour))), "not_renewable")
}

func TestDocument(t *testing.T) {
	db, key := connect(t)
	document := db.Document("b.doc", key, TTL(time.Hour), W(2))
	failsWith(t, errorOf(db.Document("b.doc", key, IfExists()).Update(ctx, Path{"a"}.Set(1))), "key_not_found")
	equal(t, document.Put(ctx, map[string]any{"gone": 1, "taken": 2, "set": []string{"a", "b"}}), nil)
	equal(t, text(document.Update(ctx, Path{"gone"}.Unset(), Path{"taken"}.Take(2), Path{"set"}.Remove("a"),
		Path{"new"}.Add("c"), Path{"empty"}.Add(), Path{"n", "m"}.Increment(-3), Path{"null"}.Set(nil))),
		`{"n":{"m":-3},"new":["c"],"null":null,"set":["b"]}`)
	equal(t, must(document.Update(ctx, Path{}.Unset())).Exists(), false)
	failsWith(t, document.Get(ctx, new(any)), "key_not_found")
}

func TestOperationsKeepTheirArguments(t *testing.T) {
	db, key := connect(t)
	document := db.Document("b.doc", key)
	path, members, item := Path{"a"}, []string{"x"}, map[string]int{"n": 1}
	add, set := path.Add(members...), Path{"b"}.Set(item)
	path[0], members[0], item["n"] = "changed", "changed", 2
	equal(t, text(document.Update(ctx, add, set)), `{"a":["x"],"b":{"n":1}}`)
	for _, operation := range []Operation{Path{"\xff"}.Increment(1), Path{"a"}.Add("\xff"), Path{"a"}.Set(func() {}), {}} {
		failsWith(t, errorOf(document.Update(ctx, operation)), "invalid_argument")
	}
}

func TestDecodeLeavesNothingOfAnEarlierRead(t *testing.T) {
	db, key := connect(t)
	document := db.Document("b.doc", key)
	var cart map[string]int
	equal(t, must(document.Update(ctx, Path{"milk"}.Increment(1), Path{"tea"}.Increment(1))).Decode(&cart), nil)
	equal(t, must(document.Update(ctx, Path{"milk"}.Take(1))).Decode(&cart), nil)
	equal(t, fmt.Sprint(cart), "map[tea:1]")
	equal(t, document.Delete(ctx), nil)
	failsWith(t, document.Get(ctx, &cart), "key_not_found")
	equal(t, len(cart), 0)
}

func TestLeaseOutlastsItsContextButNotAPanic(t *testing.T) {
	db, key := connect(t)
	idle := func(context.Context, int64) error { return nil }
	func() {
		defer func() { equal(t, recover(), "in the work") }()
		outer, cancel := context.WithCancel(ctx)
		defer cancel()
		db.WithLease(outer, "locks", key, func(inner context.Context, _ int64) error {
			cancel()
			<-inner.Done()
			failsWith(t, db.WithLease(ctx, "locks", key, idle, Wait(0)), "lease_held")
			failsWith(t, errorOf(UpdateJSON(ctx, db, "locks", key, increment)), "invalid_argument")
			panic("in the work")
		}, TTL(time.Hour))
	}()
	equal(t, db.WithLease(ctx, "locks", key, idle, Wait(0), TTL(time.Hour)), nil)
}

func TestDo(t *testing.T) {
	db, key := connect(t)
	request := func(method, query string, header ...string) *http.Request {
		r := must(http.NewRequest(method, BaseURL+"/v1/kv/b/"+key+query, strings.NewReader("")))
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
		return r
	}
	failsWith(t, errorOf(db.Do(request("GET", ""))), "key_not_found")
	failsWith(t, errorOf(db.Do(request("HEAD", ""))), "key_not_found")
	failsWith(t, errorOf(db.Do(request("PUT", "", "X-Dynamo-Request-Id", "order-7"))), "invalid_argument")
	// The watch waits for longer than the call may otherwise take.
	watch := request("GET", "?wait_ms=6000&timeout_ms=5000", "If-None-Match", `W/"none"`)
	equal(t, must(db.Do(watch)).StatusCode, 304)

	for _, status := range []int{200, 404} {
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		defer proxy.Close()
		behindProxy := must(New(Config{Endpoints: []string{proxy.URL}, Timeout: time.Minute}))
		failsWith(t, errorOf(behindProxy.Do(request("HEAD", ""))), "invalid_response")
	}
}

func TestJSONIsStoredAsMeantOrRefused(t *testing.T) {
	db, key := connect(t)
	type hidden struct {
		sync.Mutex
		n int
	}
	type named struct{ Name string }
	for _, value := range []any{"\xff", map[string]int{"\xff": 1}, []any{struct{ named }{named{"\xff"}}}, &hidden{n: 1},
		struct{ Err error }{errors.New("lost")}, *big.NewInt(7)} {
		failsWith(t, errorOf(db.PutJSON(ctx, "b", key, value)), "invalid_argument")
	}
	type node struct {
		sync.Mutex
		*named
		Parent *node `json:"-"`
		At     time.Time
		N      big.Int
		Set    map[string]struct{}
		Bytes  []byte
	}
	value := &node{Set: map[string]struct{}{"\ufffd": {}}, Bytes: []byte{0xff}}
	value.Parent = value
	must(db.PutJSON(ctx, "b", key, value))
	equal(t, text(db.Get(ctx, "b", key)), `{"At":"0001-01-01T00:00:00Z","N":0,"Set":{"`+"\ufffd"+`":{}},"Bytes":"/w=="}`)
}

func TestWatchEndsWithItsContextOrAFinalError(t *testing.T) {
	db, key := connect(t)
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	var seen []bool
	for entry, err := range db.Watch(watching, "b", key) {
		switch seen = append(seen, must(entry, err).Exists()); len(seen) {
		case 1:
			must(db.PutJSON(ctx, "b", key, 1))
		case 2:
			equal(t, db.Delete(ctx, "b", key), nil)
		default:
			time.AfterFunc(100*time.Millisecond, cancel)
		}
	}
	equal(t, fmt.Sprint(seen), "[false true false]")

	var errs []error
	for _, err := range must(New(Config{Endpoints: []string{"127.0.0.1:1"}})).Watch(ctx, "b", key) {
		errs = append(errs, err)
	}
	equal(t, len(errs), 1)
	failsWith(t, errs[0], "unreachable")
}

func TestKeysAreBytesAndACanceledListingFails(t *testing.T) {
	db, bucket := connect(t)
	for _, key := range []string{"a b\xff", "a+b"} {
		must(db.Put(ctx, bucket, key, nil))
	}
	var keys []string
	for key, err := range db.Keys(ctx, bucket, Prefix("a ")) {
		keys = append(keys, must(key, err))
	}
	equal(t, strings.Join(keys, ","), "a b\xff")

	canceled, cancel := context.WithCancel(ctx)
	cancel()
	var last error
	for _, last = range db.Keys(canceled, bucket) {
	}
	failsWith(t, last, "aborted")
}

func TestListingEndsWithinAPage(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"keys":["a","b"]}`)
	}))
	defer server.Close()
	listing, cancel := context.WithCancel(ctx)
	defer cancel()
	var last error
	for _, last = range must(New(Config{Endpoints: []string{server.URL}})).Keys(listing, "b") {
		cancel()
	}
	failsWith(t, last, "aborted")
}

func TestEmbeddedConfigHidesNoOtherField(t *testing.T) {
	settings := struct {
		Config
		Port int
	}{Port: 8123}
	equal(t, strings.Contains(string(must(json.Marshal(settings))), "8123"), true)
	equal(t, strings.Contains(fmt.Sprint(settings), "8123"), true)
}

func TestFindBindingReturnsNoPasswordInAnEndpoint(t *testing.T) {
	t.Setenv("DYNAMOKV_ENDPOINTS", "https://shop:s3cret@db")
	config, err := FindBinding("")
	failsWith(t, err, "invalid_argument")
	equal(t, strings.Contains(fmt.Sprint(config, err), "s3cret"), false)
}

func TestQueuedCallEndsWithItsContext(t *testing.T) {
	arrived, done := make(chan bool), make(chan bool)
	stuck := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { arrived <- true; <-done }))
	defer stuck.Close()
	defer close(done)
	db := must(New(Config{Endpoints: []string{stuck.URL}, Timeout: time.Minute, MaxConcurrency: 1}))
	go db.Get(ctx, "b", "first")
	<-arrived
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	err := errorOf(db.Put(short, "b", "second", nil))
	failsWith(t, err, "timeout")
	equal(t, err.(*Error).MaybeApplied, false)
}
