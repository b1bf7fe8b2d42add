// Writes and reads a key with the complete file of docs/how-to/go.md.
package main

import (
	"context"
	"fmt"
	"log"
)

func main() {
	ctx := context.Background()
	db, err := Connect(ctx)
	check(err)
	entry, err := db.Get(ctx, "carts-1", "ada")
	check(err)
	check(db.Put(ctx, "carts-1", "ada", "text/plain", []byte("grapes"), entry.Context))
	entry, err = db.Get(ctx, "carts-1", "ada")
	check(err)
	fmt.Println(string(entry.Siblings[0].Value))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
