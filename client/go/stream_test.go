package dynamokv_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "dynamokv.io/client/go"
	"github.com/coder/websocket"
)

func TestValuesOutliveTheirMessages(t *testing.T) {
	db, key := connect(t)
	entries := make([]Entry, 40)
	value := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, i*i*i*3) }
	var group sync.WaitGroup
	for i := range entries {
		group.Go(func() {
			must(db.Put(ctx, "b", fmt.Sprint(key, i), value(i)))
			entries[i] = must(db.Get(ctx, "b", fmt.Sprint(key, i)))
		})
	}
	group.Wait()
	for i, entry := range entries {
		equal(t, bytes.Equal(must(entry.Value()), value(i)), true)
	}
}

func TestGivingUpHarmsNoOtherCall(t *testing.T) {
	db, key := connect(t)
	var group sync.WaitGroup
	for i := range 100 {
		group.Go(func() {
			key := fmt.Sprint(key, "-", i)
			if i%4 == 0 {
				for range 3 {
					must(db.Document("b.doc", key).Update(ctx, Path{"n"}.Increment(1)))
				}
				equal(t, text(db.Get(ctx, "b.doc", key)), `{"n":3}`)
				return
			}
			short, cancel := context.WithTimeout(ctx, rand.N(300*time.Millisecond))
			defer cancel()
			time.AfterFunc(rand.N(300*time.Millisecond), cancel)
			_, err := db.Put(short, "b", key, nil)
			if failed, ok := errors.AsType[*Error](err); !ok || !failed.MaybeApplied {
				equal(t, must(db.Get(ctx, "b", key, R(3))).Exists(), err == nil)
			}
		})
	}
	group.Wait()
}

func TestCloseEndsTheGoroutines(t *testing.T) {
	pprof.Do(ctx, pprof.Labels("client", "closed"), func(ctx context.Context) {
		config := must(FindBinding(""))
		config.Timeout = time.Minute
		db := must(New(config))
		must(db.Put(ctx, "b", t.Name(), nil))
		db.Close()
	})
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		var stacks strings.Builder
		pprof.Lookup("goroutine").WriteTo(&stacks, 1)
		if !strings.Contains(stacks.String(), `"closed"`) {
			return
		} else if time.Now().After(deadline) {
			t.Fatal(stacks.String())
		}
	}
}

func TestLineBreakReachesNoHead(t *testing.T) {
	var messages atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"dynamokv.v1"}})
		if err != nil {
			return
		}
		defer conn.CloseNow()
		conn.Write(ctx, websocket.MessageBinary, []byte{0, 0, 0, 8, 0, 5, 0, 0, 0, 0, 0, 0})
		if _, _, err := conn.Read(ctx); err == nil {
			messages.Add(1)
		}
	}))
	defer server.Close()
	db := must(New(Config{Endpoints: []string{server.URL}}))
	defer db.Close()
	repeat := func(id string) error {
		return db.Delete(ctx, "b", "k", Repeat(&Error{MaybeApplied: true, RequestID: id}))
	}
	failsWith(t, repeat("id\nif-match:*"), "unreachable")
	equal(t, messages.Load(), 0)
	failsWith(t, repeat("id"), "connection_lost")
}

func TestCallersThatOnlyCancelLeaveAFrozenNode(t *testing.T) {
	for name, opens := range map[string]bool{"silent stream": true, "unanswered upgrade": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// The node that gets the first request is frozen, and the other one refuses every request.
			var frozen atomic.Value
			serve := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if frozen.CompareAndSwap(nil, r.Host); frozen.Load() != r.Host {
					http.Error(w, `{"error":{"code":"forbidden","message":"no"}}`, http.StatusForbidden)
					return
				}
				if opens {
					conn := must(websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"dynamokv.v1"}}))
					defer conn.CloseNow()
					conn.Write(ctx, websocket.MessageBinary, []byte{0, 0, 0, 8, 0, 5, 0, 0, 0, 0, 0, 0})
				}
				<-t.Context().Done()
			})
			first, second := httptest.NewServer(serve), httptest.NewServer(serve)
			t.Cleanup(first.Close)
			t.Cleanup(second.Close)
			db := must(New(Config{Endpoints: []string{first.URL, second.URL}}))
			defer db.Close()
			aborted := 0
			for range 20 {
				short, cancel := context.WithCancel(ctx)
				time.AfterFunc(400*time.Millisecond, cancel)
				if _, err := db.Get(short, "b", "k"); !errors.Is(err, &Error{Code: "forbidden"}) {
					failsWith(t, err, "aborted")
					aborted++
				}
			}
			// Three calls last long enough to notice, and one more tries the node after each cooldown.
			if aborted == 0 || aborted > 8 {
				t.Errorf("%d of 20 calls went to the frozen node", aborted)
			}
		})
	}
}
