// Runs the commands of generated-clients.ts with the complete file of the Go guide. Each ends with "ok" or "error: MESSAGE".
package main

import (
	"bufio"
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
)

var ctx = context.Background()

func main() {
	db, err := Connect(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if err := run(db, strings.Fields(lines.Text())); errors.Is(err, ErrLeaseLost) {
			fmt.Println("error:", ErrLeaseLost)
		} else if err != nil {
			fmt.Printf("error: %q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
}

func run(db *DynamoKV, words []string) error {
	switch words[0] {
	case "append":
		entry, err := db.Get(ctx, "guides", words[1])
		if err != nil {
			return err
		}
		var value []byte
		for _, sibling := range entry.Siblings {
			value = append(value, sibling.Value...)
		}
		return db.Put(ctx, "guides", words[1], "text/plain", append(value, words[2]...), entry.Context)
	case "parallel":
		var gets sync.WaitGroup
		failures := make([]error, 16)
		for i := range failures {
			gets.Go(func() { _, failures[i] = db.Get(ctx, "guides", "any") })
		}
		gets.Wait()
		return errors.Join(failures...)
	case "send":
		request, _ := http.NewRequest(words[1], db.URL+words[2], nil)
		request.Header.Set("If-None-Match", words[3])
		if len(words) > 4 {
			request.Header.Set("X-Dynamo-Request-Id", words[4])
		}
		response, err := db.Do(request)
		if err == nil {
			fmt.Println(response.StatusCode)
		}
		return err
	default:
		ttl, _ := strconv.Atoi(words[2])
		work, _ := strconv.Atoi(words[3])
		return db.WithLease(ctx, "leases", words[1], time.Duration(ttl)*time.Second, func(ctx context.Context, token int64) error {
			fmt.Println(token)
			return sleep(ctx, time.Duration(work)*time.Second)
		})
	}
}
