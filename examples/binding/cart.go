// Writes and reads a cart in the cluster of the pod's service binding.
package main

import (
	"context"
	"fmt"
	"log"

	dynamokv "dynamokv.io/client/go"
)

func main() {
	ctx := context.Background()
	db, err := dynamokv.FromBinding()
	check(err)
	_, err = db.Put(ctx, "carts-1", "ada", []byte("grapes"), dynamokv.ContentType("text/plain"))
	check(err)
	entry, err := db.Get(ctx, "carts-1", "ada")
	check(err)
	cart, err := entry.Value()
	check(err)
	fmt.Println(string(cart))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
