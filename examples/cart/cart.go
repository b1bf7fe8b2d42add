// Adds items to a cart: go run cart.go CART ITEM…
// There is no Go client library, so this example uses the HTTP API directly.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"
)

func main() {
	nodes := "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083"
	if configured := os.Getenv("DYNAMOKV_ENDPOINTS"); configured != "" {
		nodes = configured
	}
	endpoints := strings.Split(nodes, ",")
	// Adding an item is idempotent, so after any failure, repeat the read and write on the next node.
	for attempt := 0; ; attempt++ {
		cart, err := add(endpoints[attempt%len(endpoints)], os.Args[1], os.Args[2:])
		if err == nil {
			fmt.Println(strings.Join(cart, " "))
			return
		}
		if attempt == 9 {
			log.Fatal(err)
		}
		time.Sleep(time.Duration(attempt) * 50 * time.Millisecond)
	}
}

func add(endpoint, cart string, items []string) ([]string, error) {
	key := endpoint + "/v1/kv/carts/" + url.PathEscape(cart)
	// With this Accept header, the response has the same format for zero, one or many siblings.
	response, err := send("GET", key, "Accept", "application/vnd.dynamokv.siblings+json", nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var read struct {
		Siblings []struct{ Value []byte }
		Context  string
	}
	if err := json.NewDecoder(response.Body).Decode(&read); err != nil {
		return nil, err
	}
	if len(read.Siblings) > 1 {
		log.Printf("merging %d versions of the cart", len(read.Siblings))
	}
	merged := items
	for _, sibling := range read.Siblings {
		var siblingItems []string
		if err := json.Unmarshal(sibling.Value, &siblingItems); err != nil {
			return nil, err
		}
		merged = append(merged, siblingItems...)
	}
	slices.Sort(merged)
	merged = slices.Compact(merged)
	value, _ := json.Marshal(merged)
	// The context makes the write replace exactly the siblings that were read.
	written, err := send("PUT", key, "X-Dynamo-Context", read.Context, value)
	if err != nil {
		return nil, err
	}
	return merged, written.Body.Close()
}

func send(method, address, header, text string, body []byte) (*http.Response, error) {
	request, err := http.NewRequest(method, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set(header, text)
	if method == "PUT" {
		request.Header.Set("Content-Type", "application/json")
	}
	client := http.Client{Timeout: 5 * time.Second}
	response, err := client.Do(request)
	if err == nil && response.StatusCode >= 300 {
		response.Body.Close()
		return nil, fmt.Errorf("%s returned %s", address, response.Status)
	}
	return response, err
}
