// Sends each line as a command, and prints a line for its answer. Tabs part the words.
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
		if answer, err := client.Do(context.Background(), words...).Result(); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println(answer)
		}
	}
}
