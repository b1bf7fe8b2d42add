// Reads one tab-separated command per line from standard input, and prints one line per reply.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/redis/go-redis/v9"
)

func main() {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil {
		log.Fatal(err)
	}
	options.PoolSize = 1
	client := redis.NewClient(options)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var words []any
		for _, word := range strings.Split(lines.Text(), "\t") {
			words = append(words, word)
		}
		if reply, err := client.Do(context.Background(), words...).Result(); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println(reply)
		}
	}
}
