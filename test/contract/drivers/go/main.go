// The driver of the Go client. See test/support/clients/driver.ts.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	dynamokv "dynamokv.io/client/go"
)

type command struct {
	ID                                        int
	Client, Call, Bucket, Key, Value          string
	CAFile, User, Password                    string
	Binding                                   bool
	Routing, Stream                           *bool
	Endpoints                                 []string
	TimeoutMs, HoldMs, TTLSeconds, Times      int
	DeadlineMs                                int
	Context, IfMatch                          *string
	IfAbsent, Consistent, Cancelable, Repeats bool
}

type reply map[string]any

type state struct {
	config     dynamokv.Config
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
			var err error
			if s, err = newState(c); err != nil {
				respond(c, s, reply{}, err)
				continue
			}
			states[c.Client] = s
		}
		if c.Call == "close" {
			delete(states, c.Client)
		}
		go func() {
			result, err := run(c, s)
			respond(c, s, result, err)
		}()
	}
}

func newState(c command) (s *state, err error) {
	s = &state{config: dynamokv.Config{User: c.User}}
	s.config.SetPassword(c.Password)
	if c.Binding || len(c.Endpoints) == 0 {
		if s.config, err = dynamokv.FindBinding(""); err != nil {
			return s, err
		}
	}
	s.config.CAFile = c.CAFile
	if len(c.Endpoints) > 0 {
		s.config.Endpoints = c.Endpoints
	}
	if c.Routing != nil {
		s.config.Routing = c.Routing
	}
	s.config.DisableStream = c.Stream != nil && !*c.Stream
	s.config.Timeout = time.Duration(c.TimeoutMs) * time.Millisecond
	s.cancelable, s.cancel = context.WithCancel(context.Background())
	s.db, err = dynamokv.New(s.config)
	return s, err
}

func respond(c command, s *state, result reply, err error) {
	mutex.Lock()
	defer mutex.Unlock()
	if err != nil {
		var failed *dynamokv.Error
		if !errors.As(err, &failed) {
			log.Fatal(err)
		}
		s.lastError = err
		if c.Call != "list" {
			clear(result)
		}
		result["error"] = reply{"code": failed.Code, "maybeApplied": failed.MaybeApplied, "message": err.Error()}
	}
	result["id"] = c.ID
	json.NewEncoder(os.Stdout).Encode(result)
}

func run(c command, s *state) (reply, error) {
	ctx := context.Background()
	if c.Cancelable {
		ctx = s.cancelable
	}
	if c.DeadlineMs > 0 {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, time.Duration(c.DeadlineMs)*time.Millisecond)
		defer cancel()
	}
	options := optionsOf(c, s)
	switch c.Call {
	case "get":
		entry, err := s.db.Get(ctx, c.Bucket, c.Key, options...)
		return reply{"values": textsOf(entry), "context": entry.Context, "etag": entry.ETag}, err
	case "put":
		options = append(options, dynamokv.ContentType("text/plain; charset=utf-8"))
		version, err := s.db.Put(ctx, c.Bucket, c.Key, []byte(c.Value), options...)
		return reply{"context": version.Context, "etag": version.ETag}, err
	case "delete":
		return reply{}, s.db.Delete(ctx, c.Bucket, c.Key, options...)
	case "renew":
		_, err := s.db.Renew(ctx, c.Bucket, c.Key)
		return reply{}, err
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
	case "burst":
		results := make(chan error)
		for range c.Times {
			go func() {
				_, err := s.db.Get(ctx, c.Bucket, c.Key)
				results <- err
			}()
		}
		var err error
		for range c.Times {
			err = cmp.Or(err, <-results)
		}
		return reply{}, err
	case "watch":
		values := []string{}
		for entry, err := range s.db.Watch(ctx, c.Bucket, c.Key) {
			if err != nil {
				return reply{}, err
			}
			text := strings.Join(textsOf(entry), ",")
			if values = append(values, text); text == c.Value {
				break
			}
		}
		return reply{"values": values}, nil
	case "list":
		values := []string{}
		for key, err := range s.db.Keys(ctx, c.Bucket, dynamokv.Prefix(c.Key)) {
			if err != nil {
				return reply{"values": values}, err
			}
			values = append(values, key)
		}
		return reply{"values": values}, nil
	case "print":
		var text strings.Builder
		for _, each := range []any{s.db, s.config, &s.config, struct{ Store dynamokv.Config }{s.config}, *s} {
			fmt.Fprintf(&text, "%v %+[1]v %#[1]v %[1]s %[1]d\n", each)
			slog.New(slog.NewJSONHandler(&text, nil)).Info("connected", "to", each)
		}
		return reply{"values": []string{text.String()}}, nil
	case "cancel":
		s.cancel()
	case "close":
		s.db.Close()
	default:
		log.Fatalf("unknown call %q", c.Call)
	}
	return reply{}, nil
}

func textsOf(entry dynamokv.Entry) []string {
	texts := []string{}
	for _, sibling := range entry.Siblings {
		texts = append(texts, string(sibling.Value))
	}
	return texts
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
