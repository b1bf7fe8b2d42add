// Package dynamokv is the client for DynamoKV, an always-writable key-value store based on Amazon's Dynamo.
//
// It reads and writes values ([Client.Get], [Client.Put], [UpdateJSON]), updates documents ([Client.Document]), and
// holds leases ([Client.WithLease]). For other requests, generate a client from the OpenAPI document, and let it send
// them through [Client.Do].
//
// A call is retried on other nodes until its timeout, and the nodes treat all attempts of a write as one write. So do
// not wrap calls in retries of your own, except with [Repeat]. A failed call returns an [*Error].
package dynamokv

import (
	"cmp"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Config says how to reach a cluster. Only Endpoints is required.
type Config struct {
	// Endpoints are the client ports of one or more nodes, such as "http://127.0.0.1:8081", or a proxy in front of them.
	// A URL may have a path. A bare "host:port" means http.
	Endpoints []string
	// User and Password are sent with each request, unless User is empty.
	User, Password string
	// CAFile is a PEM file with the CAs to trust instead of the public ones. It is read for each new connection, so it
	// can be rotated.
	CAFile string
	// Timeout limits a call with all its retries. A context can only shorten it. The default is five seconds.
	Timeout time.Duration

	binding string // The directory from which to reload the credentials, or empty.
}

// A Client is safe for concurrent use. Create one, and share it among all goroutines.
type Client struct {
	config   Config
	login    atomic.Pointer[login]
	pool     pool
	clock    clock
	released sync.Map // By path, the time until which a lease that was just released is left to others.
}

type login struct{ user, password string }

// New returns a client, which opens its connections on first use.
func New(config Config) (*Client, error) {
	if len(config.Endpoints) == 0 {
		return nil, invalid(`Endpoints is empty; list at least one, such as "http://127.0.0.1:8081"`)
	}
	if config.Timeout = cmp.Or(config.Timeout, 5*time.Second); config.Timeout < time.Millisecond {
		return nil, invalid("a Timeout of %v is too short; write it as in 5*time.Second", config.Timeout)
	}
	if _, err := loadCAs(config.CAFile); err != nil {
		return nil, invalid("%v", err)
	}
	c := &Client{config: config}
	c.login.Store(&login{config.User, config.Password})
	c.pool.tokens = maxTokens
	c.pool.next = rand.N(len(config.Endpoints))
	for _, address := range config.Endpoints {
		if address = strings.TrimSpace(address); !strings.Contains(address, "://") {
			address = "http://" + address
		}
		u, err := url.Parse(address)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || u.User != nil ||
			strings.ContainsAny(address, "?#") {
			// The address is not quoted, because it may contain a password.
			return nil, invalid("endpoint %d is not of the form http://host:port", len(c.pool.endpoints)+1)
		}
		c.pool.endpoints = append(c.pool.endpoints,
			&endpoint{url: strings.TrimRight(address, "/"), transport: newTransport(config.CAFile)})
	}
	return c, nil
}

// FromBinding returns a client for the cluster that [FindBinding] finds without a name.
func FromBinding() (*Client, error) {
	config, err := FindBinding("")
	if err != nil {
		return nil, err
	}
	return New(config)
}

// FindBinding reads a service binding (servicebinding.io), which is a directory under $SERVICE_BINDING_ROOT. A client
// with this Config follows a rotation of the binding's password and CA. The name of the directory is needed only if
// there are several for DynamoKV. If there is none, FindBinding reads the variables DYNAMOKV_ENDPOINTS
// (comma-separated), DYNAMOKV_USER, DYNAMOKV_PASSWORD and DYNAMOKV_CA_FILE.
func FindBinding(name string) (Config, error) {
	root := os.Getenv("SERVICE_BINDING_ROOT")
	var found []string
	if root != "" {
		entries, err := os.ReadDir(root)
		if err != nil {
			return Config{}, invalid("cannot read the bindings: %v", err)
		}
		for _, entry := range entries {
			if (name == "" || name == entry.Name()) && readText(root, entry.Name(), "type") == "dynamokv" {
				found = append(found, entry.Name())
			}
		}
	}
	switch endpoints := os.Getenv("DYNAMOKV_ENDPOINTS"); {
	case len(found) == 1:
		return readBinding(filepath.Join(root, found[0]))
	case len(found) > 1:
		return Config{}, invalid("%s has several DynamoKV bindings; pass one of %q to FindBinding", root, found)
	case name != "":
		return Config{}, invalid("DynamoKV binding %s not found in $SERVICE_BINDING_ROOT (%s)", name, root)
	case endpoints == "":
		return Config{}, invalid("no DynamoKV service binding found, and DYNAMOKV_ENDPOINTS is not set")
	default:
		return Config{
			Endpoints: strings.Split(endpoints, ","),
			User:      os.Getenv("DYNAMOKV_USER"),
			Password:  os.Getenv("DYNAMOKV_PASSWORD"),
			CAFile:    os.Getenv("DYNAMOKV_CA_FILE"),
		}, nil
	}
}

func readBinding(directory string) (Config, error) {
	uri := readText(directory, "uri")
	if uri == "" {
		return Config{}, invalid("binding %s has no uri file", directory)
	}
	config := Config{Endpoints: []string{uri}, binding: directory}
	config.User, config.Password = readText(directory, "username"), readText(directory, "password")
	if readText(directory, "ca.crt") != "" {
		config.CAFile = filepath.Join(directory, "ca.crt")
	}
	return config, nil
}

// reloadLogin reports whether the binding has other credentials than those that a node has rejected. They are not
// reloaded before that, because a new password can reach the pod before it reaches the nodes.
func (c *Client) reloadLogin(rejected login) bool {
	if c.config.binding == "" {
		return false
	}
	current := login{readText(c.config.binding, "username"), readText(c.config.binding, "password")}
	// A file can be missing briefly while the binding is being updated.
	if current == rejected || current.user == "" || current.password == "" {
		return false
	}
	c.login.Store(&current)
	return true
}

// readText returns an empty string if the file cannot be read.
func readText(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...))
	return strings.TrimSpace(string(text))
}

// Close closes the idle connections. It does not interrupt calls or leases: cancel their contexts for that.
func (c *Client) Close() {
	for _, e := range c.pool.endpoints {
		e.transport.CloseIdleConnections()
	}
}
