package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"strings"

	dynamokv "dynamokv.io/client/go"
)

var (
	bucket      = flag.String("bucket", "bench", "the bucket in DynamoKV")
	credentials = flag.String("credentials", "", "USER:PASSWORD for DynamoKV; anonymous if not set")
	// As JSON, a field that the client of an older commit lacks does not break the build.
	config = flag.String("config", "{}", `fields of the Go client's Config as JSON, such as {"CAFile": "ca.crt"}`)
)

// goClient is DynamoKV's own client. Its endpoint lists all nodes, separated by commas.
type goClient struct {
	client        *dynamokv.Client
	reads, writes []dynamokv.Option
}

func openGoClient(endpoint string, _ int) (store, error) {
	settings := dynamokv.Config{Endpoints: strings.Split(endpoint, ",")}
	if err := json.Unmarshal([]byte(*config), &settings); err != nil {
		return nil, err
	}
	user, password, _ := strings.Cut(*credentials, ":")
	settings.User = user
	settings.SetPassword(password)
	client, err := dynamokv.New(settings)
	switch *level {
	case "":
		return goClient{client: client}, err
	case "pr=2&pw=2":
		return goClient{client, []dynamokv.Option{dynamokv.PR(2)}, []dynamokv.Option{dynamokv.PR(2), dynamokv.PW(2)}}, err
	}
	return nil, fmt.Errorf("unknown level %q", *level)
}

// Each key is written once, so the node need not read it first.
func (s goClient) put(ctx context.Context, key string, value []byte) error {
	return s.write(ctx, key, value, dynamokv.Replacing("none"))
}

func (s goClient) get(ctx context.Context, key string) ([]byte, error) {
	entry, err := s.client.Get(ctx, *bucket, key, s.reads...)
	if err != nil {
		return nil, markRejection(err)
	}
	return valueOf(entry)
}

func (s goClient) change(mode string) func(context.Context, string, []byte) error {
	switch mode {
	case "overwrite":
		return func(ctx context.Context, key string, value []byte) error { return s.write(ctx, key, value) }
	case "get-put":
		return func(ctx context.Context, key string, value []byte) error {
			entry, err := s.client.Get(ctx, *bucket, key, s.reads...)
			if err != nil {
				return markRejection(err)
			}
			_, err = valueOf(entry)
			return cmp.Or(s.write(ctx, key, value, dynamokv.Replacing(entry.Context)), err)
		}
	case "conditional":
		return func(ctx context.Context, key string, value []byte) error {
			return s.write(ctx, key, value, dynamokv.IfMatch("*"))
		}
	case "increment":
		return func(ctx context.Context, key string, _ []byte) error {
			_, err := s.client.Document(*bucket, key, s.writes...).Update(ctx, dynamokv.Path{"count"}.Increment(1))
			return markRejection(err)
		}
	}
	return nil
}

func (s goClient) write(ctx context.Context, key string, value []byte, options ...dynamokv.Option) error {
	_, err := s.client.Put(ctx, *bucket, key, value, append(options, s.writes...)...)
	return markRejection(err)
}

func valueOf(entry dynamokv.Entry) ([]byte, error) {
	switch len(entry.Siblings) {
	case 0:
		return nil, errNoSuchKey
	case 1:
		return entry.Siblings[0].Value, nil
	}
	return nil, errSiblings
}

func markRejection(err error) error {
	if failure, ok := errors.AsType[*dynamokv.Error](err); ok && failure.Status == http.StatusServiceUnavailable && failure.Code == "overloaded" {
		return errors.Join(errRejected, err)
	}
	return err
}
