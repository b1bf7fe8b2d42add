// Adds a product to a cart of the shop: go run cart.go USER PRODUCT
// There is no Go client library, so this example uses the HTTP API. For a service, copy the file in docs/how-to/go.md.
package main

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
)

func main() {
	nodes := "http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083"
	if configured := os.Getenv("DYNAMOKV_ENDPOINTS"); configured != "" {
		nodes = configured
	}
	endpoints := strings.Split(nodes, ",")
	path := "/v1/kv/shop-carts.doc/" + url.PathEscape(os.Args[1])
	increment := map[string]any{"op": "increment", "path": []string{os.Args[2]}}
	body, _ := json.Marshal(map[string]any{"operations": []any{increment}})
	// All attempts have the same request ID and time, so the increment counts once even if several nodes execute it.
	id := make([]byte, 16)
	rand.Read(id)
	firstSent := time.Now()
	for attempt := 1; ; attempt++ {
		err := post(endpoints[attempt%len(endpoints)]+path, body, fmt.Sprintf("%x", id), firstSent, attempt)
		if err == nil {
			return
		}
		if attempt == 10 {
			log.Fatal(err)
		}
		time.Sleep(time.Duration(attempt) * 50 * time.Millisecond)
	}
}

func post(address string, body []byte, requestID string, firstSent time.Time, attempt int) error {
	request, err := http.NewRequest("POST", address, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("X-Dynamo-Request-Id", requestID)
	request.Header.Set("X-Dynamo-First-Sent-Ms", strconv.FormatInt(firstSent.UnixMilli(), 10))
	request.Header.Set("X-Dynamo-Attempt", strconv.Itoa(attempt))
	// A node gives up after two seconds, so one that is silent for longer is frozen or gone.
	client := http.Client{Timeout: 2500 * time.Millisecond}
	// A proxy's redirect to its login page would otherwise end in a 200, which looks like a successful write.
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	message, _ := io.ReadAll(response.Body)
	if response.StatusCode >= 500 || response.StatusCode == 429 {
		return fmt.Errorf("%s returned %s", address, response.Status)
	}
	if response.StatusCode >= 300 {
		// No retry can fix this. After outcome_unknown, read the cart to see whether it has the product.
		log.Fatalf("%s returned %s: %s", address, response.Status, message)
	}
	return nil
}
