// Command caller puts values through the Go client. bench/overload/callers.ts describes its input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	dynamokv "dynamokv.io/client/go"
)

var value = make([]byte, 1024)

func number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		log.Fatal(err)
	}
	return n
}

func newClient() *dynamokv.Client {
	client, err := dynamokv.New(dynamokv.Config{Endpoints: strings.Split(os.Args[1], ","), CAFile: os.Args[2]})
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func put(client *dynamokv.Client, key string, due time.Time, deadline time.Duration) string {
	ctx, lag := context.Background(), time.Since(due)
	if deadline > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, due.Add(deadline))
		defer cancel()
	}
	_, err := client.Put(ctx, "bench", key, value, dynamokv.Replacing("none"))
	return fmt.Sprint(lag.Microseconds(), time.Since(due).Microseconds(), err == nil)
}

// Go needs no warm-up.
func main() {
	prefix, deadline := os.Args[3], time.Duration(number(os.Args[4]))*time.Millisecond
	fmt.Println("ready")
	line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
	schedule := strings.Fields(line)
	clients := []*dynamokv.Client{newClient(), newClient(), newClient(), newClient()}
	results := make([]string, len(schedule))
	var inFlight sync.WaitGroup
	start := time.Now()
	for i, dueUs := range schedule {
		due := start.Add(time.Duration(number(dueUs)) * time.Microsecond)
		time.Sleep(time.Until(due))
		inFlight.Add(1)
		go func() {
			defer inFlight.Done()
			results[i] = put(clients[i%len(clients)], prefix+strconv.Itoa(i), due, deadline)
		}()
	}
	inFlight.Wait()
	fmt.Println(strings.Join(results, "\n"))
}
