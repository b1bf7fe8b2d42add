// Adds a product to a cart of the shop. In this directory: go run cart.go USER PRODUCT
package main

import (
	"cmp"
	"context"
	"log"
	"os"
	"strings"

	dynamokv "dynamokv.io/client/go"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: go run cart.go USER PRODUCT")
	}
	user, product := os.Args[1], os.Args[2]
	nodes := cmp.Or(os.Getenv("DYNAMOKV_ENDPOINTS"), "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083")
	db, err := dynamokv.New(dynamokv.Config{Endpoints: strings.Split(nodes, ",")})
	if err != nil {
		log.Fatal(err)
	}
	// If a node fails, the client retries on another, and the increment still counts once.
	cart := db.Document("shop-carts.doc", user)
	if _, err := cart.Update(context.Background(), dynamokv.Path{product}.Increment(1)); err != nil {
		log.Fatal(err)
	}
}
