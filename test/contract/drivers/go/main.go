// The driver of the Go client. See test/support/clients/driver.ts.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"sync"
	"time"

	dynamokv "dynamokv.io/client/go"
)

type command struct {
	ID                                        int
	Client, Call, Bucket, Key, Value          string
	Endpoints                                 []string
	TimeoutMs, HoldMs, TTLSeconds             int
	Context, IfMatch                          *string
	IfAbsent, Consistent, Cancelable, Repeats bool
}

type reply map[string]any

type state struct {
	db         *dynamokv.Client
	cancelable context.Context
	cancel     func()
	lastError  error
}

// The mutex guards the output and every lastError.
var mutex sync.Mutex

func main() {
	states := map[string]*state{}
	for input := json.NewDecoder(os.Stdin); ; {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		s := states[c.Client]
		if s == nil {
			s = newState(c)
			states[c.Client] = s
		}
		if c.Call == "close" {
			delete(states, c.Client)
		}
		go respond(c, s)
	}
}

func newState(c command) *state {
	config := dynamokv.Config{Endpoints: c.Endpoints}
	var err error
	if len(c.Endpoints) == 0 {
		if config, err = dynamokv.FindBinding(""); err != nil {
			log.Fatal(err)
		}
	}
	config.Timeout = time.Duration(c.TimeoutMs) * time.Millisecond
	s := &state{}
	if s.db, err = dynamokv.New(config); err != nil {
		log.Fatal(err)
	}
	s.cancelable, s.cancel = context.WithCancel(context.Background())
	return s
}

func respond(c command, s *state) {
	result, err := run(c, s)
	mutex.Lock()
	defer mutex.Unlock()
	if err != nil {
		var failed *dynamokv.Error
		if !errors.As(err, &failed) {
			log.Fatal(err)
		}
		s.lastError = err
		result = reply{"error": reply{"code": failed.Code, "maybeApplied": failed.MaybeApplied, "message": err.Error()}}
	}
	result["id"] = c.ID
	json.NewEncoder(os.Stdout).Encode(result)
}

func run(c command, s *state) (reply, error) {
	ctx := context.Background()
	if c.Cancelable {
		ctx = s.cancelable
	}
	options := optionsOf(c, s)
	switch c.Call {
	case "get":
		entry, err := s.db.Get(ctx, c.Bucket, c.Key, options...)
		values := []string{}
		for _, sibling := range entry.Siblings {
			values = append(values, string(sibling.Value))
		}
		return reply{"values": values, "context": entry.Context, "etag": entry.ETag}, err
	case "put":
		options = append(options, dynamokv.ContentType("text/plain; charset=utf-8"))
		version, err := s.db.Put(ctx, c.Bucket, c.Key, []byte(c.Value), options...)
		return reply{"context": version.Context, "etag": version.ETag}, err
	case "delete":
		return reply{}, s.db.Delete(ctx, c.Bucket, c.Key, options...)
	case "increment":
		_, err := s.db.Document(c.Bucket, c.Key, options...).Update(ctx, dynamokv.Path{c.Value}.Increment(1))
		return reply{}, err
	case "append":
		_, err := dynamokv.UpdateJSON(ctx, s.db, c.Bucket, c.Key, func(list *[]string, _ bool) error {
			*list = append(*list, c.Value)
			return nil
		})
		return reply{}, err
	case "lease":
		result := reply{}
		return result, s.db.WithLease(ctx, c.Bucket, c.Key, func(ctx context.Context, token int64) error {
			result["token"] = token
			select {
			case <-time.After(time.Duration(c.HoldMs) * time.Millisecond):
			case <-ctx.Done():
			}
			return nil
		}, options...)
	case "cancel":
		s.cancel()
	case "close":
		s.db.Close()
	default:
		log.Fatalf("unknown call %q", c.Call)
	}
	return reply{}, nil
}

func optionsOf(c command, s *state) (options []dynamokv.Option) {
	if c.Context != nil {
		options = append(options, dynamokv.Replacing(*c.Context))
	}
	if c.IfMatch != nil {
		options = append(options, dynamokv.IfMatch(*c.IfMatch))
	}
	if c.IfAbsent {
		options = append(options, dynamokv.IfAbsent())
	}
	if c.Consistent {
		options = append(options, dynamokv.Consistent())
	}
	if c.TTLSeconds > 0 {
		options = append(options, dynamokv.TTL(time.Duration(c.TTLSeconds)*time.Second))
	}
	if c.Repeats {
		mutex.Lock()
		defer mutex.Unlock()
		options = append(options, dynamokv.Repeat(s.lastError))
	}
	return options
}
