// Writes and reads a key from a pod that mounts a DynamoUser's Secret: go run cart.go
// See ../shop/cart.go for how to update a document and retry.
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
	rootCAs := x509.NewCertPool()
	rootCAs.AppendCertsFromPEM([]byte(field("ca.crt")))
	// Reuse one client, because it pools connections.
	client := &http.Client{
		Timeout:   5 * time.Second,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: rootCAs}},
	}
	send(client, "PUT", "grapes")
	fmt.Println(send(client, "GET", ""))
}

// Returns the response body.
func send(client *http.Client, method, value string) string {
	request := must(http.NewRequest(method, field("uri")+"/v1/kv/carts-1/ada", strings.NewReader(value)))
	// Read the password for every request, because it may be rotated.
	request.SetBasicAuth(field("username"), field("password"))
	if method == "PUT" {
		request.Header.Set("Content-Type", "text/plain")
	}
	response := must(client.Do(request))
	defer response.Body.Close()
	body := string(must(io.ReadAll(response.Body)))
	if response.StatusCode >= 400 {
		log.Fatalf("%s: %s", response.Status, body)
	}
	return body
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
