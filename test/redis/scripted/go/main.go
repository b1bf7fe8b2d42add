// Serves rate limiters and locks over HTTP, as ../../scripted-libraries.test.ts describes.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

const limit, day = 20, 24 * time.Hour

var ctx = context.Background()

// What can be done with an acquired lock. Empty if a limiter says yes, and nil if the library says no.
type actions map[string]func() error

var libraries = map[string]func(*redis.Client, string) (actions, error){
	"redis_rate": func(client *redis.Client, key string) (actions, error) {
		result, err := redis_rate.NewLimiter(client).Allow(ctx, key, redis_rate.Limit{Rate: limit, Burst: limit, Period: day})
		if err != nil || result.Allowed == 0 {
			return nil, err
		}
		return actions{}, nil
	},
	"redsync": func(client *redis.Client, key string) (actions, error) {
		mutex := redsync.New(goredis.NewPool(client)).NewMutex(key, redsync.WithExpiry(day))
		err := mutex.TryLock()
		if _, isTaken := errors.AsType[*redsync.ErrTaken](err); isTaken {
			return nil, nil
		}
		return actions{
			"extend":  func() error { _, err := mutex.Extend(); return err },
			"release": func() error { _, err := mutex.Unlock(); return err },
		}, err
	},
	"bsm/redislock": func(client *redis.Client, key string) (actions, error) {
		lock, err := redislock.Obtain(ctx, client, key, day, nil)
		if errors.Is(err, redislock.ErrNotObtained) {
			return nil, nil
		}
		return actions{
			"extend":  func() error { return lock.Refresh(ctx, day, nil) },
			"release": func() error { return lock.Release(ctx) },
		}, err
	},
}

var clients = map[string]*redis.Client{}
var locks sync.Map

func answer(library, client, action, key string) (bool, error) {
	if action != "try" {
		lock, _ := locks.Load(client + key)
		return true, lock.(actions)[action]()
	}
	lock, err := libraries[library](clients[client], key)
	if lock != nil {
		locks.Store(client+key, lock)
	}
	return lock != nil, err
}

func main() {
	for i, url := range strings.Fields(os.Getenv("REDIS_URLS")) {
		options, err := redis.ParseURL(url)
		if err != nil {
			log.Fatal(err)
		}
		clients[strconv.Itoa(i)] = redis.NewClient(options)
	}
	http.HandleFunc("/{$}", func(response http.ResponseWriter, request *http.Request) {
		get := request.URL.Query().Get
		if result, err := answer(get("library"), get("client"), get("action"), get("key")); err != nil {
			fmt.Fprint(response, err)
		} else {
			fmt.Fprint(response, result)
		}
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
