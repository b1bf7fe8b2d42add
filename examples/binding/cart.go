// Puts and gets in a pod that has the Secret of its user: go run cart.go
// The example ../cart/cart.go shows how to merge concurrent values, and how to try again.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

func main() {
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM([]byte(field("ca.crt")))
	// Keep one client, because it keeps its connections.
	client := &http.Client{
		Timeout:   5 * time.Second,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authorities}},
	}
	_, context := send(client, "GET", "", "")
	send(client, "PUT", "grapes", context)
	value, _ := send(client, "GET", "", "")
	fmt.Println(value)
}

// Returns the body of the answer, and its context. A put replaces what its context has seen.
func send(client *http.Client, method, value, context string) (string, string) {
	request := must(http.NewRequest(method, field("uri")+"/v1/kv/carts-1/ada", strings.NewReader(value)))
	// The password is read each time, because it may be replaced.
	request.SetBasicAuth(field("username"), field("password"))
	if method == "PUT" {
		request.Header.Set("Content-Type", "text/plain")
	}
	if context != "" {
		request.Header.Set("X-Dynamo-Context", context)
	}
	answer := must(client.Do(request))
	defer answer.Body.Close()
	body := string(must(io.ReadAll(answer.Body)))
	if answer.StatusCode >= 400 && answer.StatusCode != http.StatusNotFound {
		log.Fatalf("%s: %s", answer.Status, body)
	}
	return body, answer.Header.Get("X-Dynamo-Context")
}

func field(name string) string {
	return string(must(os.ReadFile(filepath.Join(os.Getenv("SERVICE_BINDING_ROOT"), "dynamokv", name))))
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}
