// Adds a product to a cart of the shop: go run cart.go USER PRODUCT
// There is no Go client library, so this example uses the HTTP API. cart.js describes the format of a cart.
package main

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

type Cart struct {
	Lines   map[string]string `json:"lines"`
	Removed map[string]int64  `json:"removed"`
}

func main() {
	nodes := "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083"
	if configured := os.Getenv("DYNAMOKV_ENDPOINTS"); configured != "" {
		nodes = configured
	}
	endpoints := strings.Split(nodes, ",")
	// Adding a line with the same ID is idempotent, so after any failure, start over on the next node.
	id := make([]byte, 16)
	rand.Read(id)
	lineID := fmt.Sprintf("%x", id)
	for attempt := 0; ; attempt++ {
		err := add(endpoints[attempt%len(endpoints)], os.Args[1], lineID, os.Args[2])
		if err == nil {
			return
		}
		if attempt == 9 {
			log.Fatal(err)
		}
		time.Sleep(time.Duration(attempt) * 50 * time.Millisecond)
	}
}

func add(endpoint, user, lineID, product string) error {
	key := endpoint + "/v1/kv/shop-carts/" + url.PathEscape(user)
	// With this Accept header, the response has the same format for zero, one or many siblings.
	response, err := send("GET", key, "Accept", "application/vnd.dynamokv.siblings+json", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var read struct {
		Siblings []struct{ Value []byte }
		Context  string
	}
	if err := json.NewDecoder(response.Body).Decode(&read); err != nil {
		return err
	}
	cart := Cart{Lines: map[string]string{lineID: product}, Removed: map[string]int64{}}
	for _, sibling := range read.Siblings {
		// Unmarshal adds to the existing maps, which yields the union of all siblings.
		if err := json.Unmarshal(sibling.Value, &cart); err != nil {
			return err
		}
	}
	for id := range cart.Removed {
		delete(cart.Lines, id)
	}
	value, _ := json.Marshal(cart)
	// The context makes the write replace exactly the siblings that were read.
	written, err := send("PUT", key, "X-Dynamo-Context", read.Context, value)
	if err != nil {
		return err
	}
	return written.Body.Close()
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
