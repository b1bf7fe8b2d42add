// Package dynamokv is the client for DynamoKV, an always-writable key-value store based on Amazon's Dynamo.
//
// It reads and writes values ([Client.Get], [Client.Put], [UpdateJSON]), updates documents ([Client.Document]), holds
// leases ([Client.WithLease]), watches a key ([Client.Watch]) and lists a bucket ([Client.Keys]). For other requests,
// generate a client from the OpenAPI document, and let it send them through [Client.Do].
//
// A call is retried on other nodes until its timeout, and the nodes treat all attempts of a write as one write. So do
// not wrap calls in retries of your own, except with [Repeat]. A failed call returns an [*Error].
//
// Concurrent calls share one WebSocket to each node. A busy node limits how many it takes, and the others wait in the
// client. Give them a context with a deadline, so that an overload fails some early and leaves time for the rest.
package dynamokv

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Config says how to reach a cluster. Only Endpoints is required. Printing, logging or encoding it does not show the
// password.
type Config struct {
	// Endpoints are the client ports of one or more nodes, such as "http://127.0.0.1:8081", or a proxy in front of them.
	// A URL may have a path. A bare "host:port" means https if there is a CAFile, and http otherwise.
	Endpoints []string
	// User is sent with each request, unless it is empty. See [Config.SetPassword].
	User string
	// CAFile is a PEM file with the CAs to trust instead of the public ones. It is read for each new connection, so it
	// can be rotated. With a CAFile, an http endpoint is refused. If it is empty, a CA that FindBinding has found applies.
	CAFile string
	// Timeout limits a call with all its retries, from when it leaves the queue. A context can only shorten it, and also
	// covers the queue. The default is five seconds.
	Timeout time.Duration
	// MaxConcurrency limits the calls in flight, apart from watches and leases. Others wait in a queue, and fail with the
	// code client_busy after 30 seconds there. The default is 64.
	MaxConcurrency int
	// Routing sends a call straight to an owner of its key, at the address that the node advertises, and falls back to
	// Endpoints. It has no effect if an endpoint has a path, or with a User but no https endpoint. If it is nil, routing
	// is on only with a binding that asks for it, and only if you keep that binding's Endpoints.
	Routing *bool
	// DisableStream sends every call as a plain HTTP request. By default, the calls for keys share one WebSocket to each
	// node, which is much faster, and lets a busy node hold them back. Where a proxy refuses that, they are plain anyway.
	DisableStream bool

	// Encoders skip an unexported field, and fmt prints only the address of a string, wherever the Config is nested.
	password *string

	binding        string // The directory from which to reload the credentials, or empty.
	foundEndpoints string // The Endpoints as FindBinding has returned them, joined by commas.
	foundCAFile    string // Likewise.
	foundRouting   bool   // Whether the binding asks for routing.
}

// SetPassword sets the password of the User.
func (c *Config) SetPassword(password string) { c.password = &password }

// A Client is safe for concurrent use. Create one, and share it among all goroutines.
type Client struct {
	timeout  time.Duration
	caFile   string
	streams  bool // Whether it uses them.
	burst    burst
	pace     pace
	binding  string
	login    atomic.Pointer[login] // Unlike a plain field, fmt does not show what it points to.
	lanes    [laneCount]*lane
	pool     pool
	router   *router // It is nil without routing.
	clock    clock
	released sync.Map // By path, the time until which a lease that was just released is left to others.
}

type login struct{ user, password string }

func (l login) authorize(request *http.Request) {
	if l.user != "" {
		request.SetBasicAuth(l.user, l.password)
	}
}

// New returns a client, which opens its connections on first use.
func New(config Config) (*Client, error) {
	if len(config.Endpoints) == 0 {
		return nil, invalid(`Endpoints is empty; list at least one, such as "http://127.0.0.1:8081"`)
	}
	if config.Timeout = cmp.Or(config.Timeout, 5*time.Second); config.Timeout < time.Millisecond {
		return nil, invalid("a Timeout of %v is too short; write it as in 5*time.Second", config.Timeout)
	}
	if config.MaxConcurrency < 0 {
		return nil, invalid("MaxConcurrency must not be negative, but is %d", config.MaxConcurrency)
	}
	config.CAFile = cmp.Or(config.CAFile, config.foundCAFile)
	if config.CAFile == config.foundCAFile && strings.Join(config.Endpoints, ",") != config.foundEndpoints &&
		!slices.ContainsFunc(config.Endpoints, func(address string) bool { return !isPlaintext(address) }) {
		// The caller has chosen plaintext, and has not asked for the binding's CA.
		config.CAFile = ""
	}
	if _, err := loadCAs(config.CAFile); err != nil {
		return nil, invalid("%v", err)
	}
	c := &Client{timeout: config.Timeout, binding: config.binding, caFile: config.CAFile, streams: !config.DisableStream}
	c.lanes = [...]*lane{
		plainLane: newLane(cmp.Or(config.MaxConcurrency, defaultConcurrency)),
		leaseLane: newLane(defaultConcurrency),
		watchLane: newLane(0),
	}
	c.login.Store(&login{config.User, *cmp.Or(config.password, new(string))})
	c.pool.next = rand.N(len(config.Endpoints))
	c.pool.current = c.pool.next
	for i, address := range config.Endpoints {
		url, err := parseEndpoint(address, config.CAFile != "")
		if err != nil {
			return nil, invalid("endpoint %d %v", i+1, err)
		}
		e := c.newEndpoint(url)
		if len(config.Endpoints) == 1 {
			e.streamer.maxStreams = maxBalancedStreams
		}
		for kind, lane := range c.lanes {
			e.transports[kind] = newTransport(config.CAFile, lane.currentLimit(), connectTimeout)
		}
		c.pool.endpoints = append(c.pool.endpoints, e)
	}
	routes := config.foundRouting && strings.Join(config.Endpoints, ",") == config.foundEndpoints
	if *cmp.Or(config.Routing, &routes) {
		c.router = newRouter(c)
	}
	return c, nil
}

// These mark the parts of a URL in which a password could be.
const notInEndpoint = "@?#"

// parseEndpoint returns the URL without a trailing slash. Its errors do not quote the address, which may contain a
// password.
func parseEndpoint(address string, hasCA bool) (string, error) {
	if address = strings.TrimSpace(address); !strings.Contains(address, "://") {
		if hasCA {
			address = "https://" + address
		} else {
			address = "http://" + address
		}
	}
	u, err := url.Parse(address)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || strings.ContainsAny(address, notInEndpoint) {
		return "", errors.New("is not of the form http://host:port; pass a user and a password separately")
	}
	if hasCA && u.Scheme == "http" {
		return "", errors.New("is http, which would send everything in the clear although a CA is given; use https, or omit the CA")
	}
	return strings.TrimRight(address, "/"), nil
}

func isPlaintext(address string) bool {
	return strings.HasPrefix(strings.ToLower(strings.TrimSpace(address)), "http://")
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
//
// If you replace the Endpoints with http ones, the CA that it has found does not apply. DYNAMOKV_ROUTING, which is true
// or false, sets Routing.
func FindBinding(name string) (Config, error) {
	config, err := findBinding(name)
	switch variable := os.Getenv("DYNAMOKV_ROUTING"); variable {
	case "true", "false":
		routes := variable == "true"
		config.Routing = &routes
	case "":
	default:
		return Config{}, invalid("DYNAMOKV_ROUTING must be true or false, not %q", variable)
	}
	config.foundEndpoints, config.foundCAFile = strings.Join(config.Endpoints, ","), config.CAFile
	if strings.ContainsAny(config.foundEndpoints, notInEndpoint) {
		// The caller could log the Config before New refuses it.
		return Config{}, invalid("an endpoint is not of the form http://host:port; pass a user and a password separately")
	}
	return config, err
}

func findBinding(name string) (Config, error) {
	root := os.Getenv("SERVICE_BINDING_ROOT")
	var found []string
	if root != "" {
		entries, err := os.ReadDir(root)
		if err != nil {
			return Config{}, invalid("cannot read the bindings: %v", err)
		}
		for _, entry := range entries {
			if name != "" && name != entry.Name() {
				continue
			}
			if err := checkText(filepath.Join(root, entry.Name()), "type"); err != nil {
				return Config{}, err
			}
			if readText(root, entry.Name(), "type") == "dynamokv" {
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
		password := os.Getenv("DYNAMOKV_PASSWORD")
		return Config{
			Endpoints: strings.Split(endpoints, ","),
			User:      os.Getenv("DYNAMOKV_USER"),
			password:  &password,
			CAFile:    os.Getenv("DYNAMOKV_CA_FILE"),
		}, nil
	}
}

func readBinding(directory string) (Config, error) {
	if err := checkText(directory, "uri", "routing", "username", "password"); err != nil {
		return Config{}, err
	}
	uri := readText(directory, "uri")
	if uri == "" {
		return Config{}, invalid("binding %s has no uri file", directory)
	}
	config := Config{Endpoints: []string{uri}, binding: directory, foundRouting: readText(directory, "routing") == "true"}
	config.User = readText(directory, "username")
	config.SetPassword(readText(directory, "password"))
	// An empty file counts too, so that New refuses it instead of using plaintext.
	if _, err := os.Stat(filepath.Join(directory, "ca.crt")); err == nil {
		config.CAFile = filepath.Join(directory, "ca.crt")
	}
	return config, nil
}

// reloadLogin reports whether the binding has other credentials than those that a node has rejected. They are not
// reloaded before that, because a new password can reach the pod before it reaches the nodes.
func (c *Client) reloadLogin(rejected login) bool {
	if c.binding == "" {
		return false
	}
	current := login{readText(c.binding, "username"), readText(c.binding, "password")}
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
	return strings.TrimSpace(strings.TrimPrefix(string(text), byteOrderMark))
}

const byteOrderMark = "\uFEFF"

// checkText returns an error that names the first of these files that is not text.
func checkText(directory string, names ...string) error {
	for _, name := range names {
		if strings.ContainsRune(readText(directory, name), 0) {
			return invalid("%s is UTF-16 or binary; it must be UTF-8 text", filepath.Join(directory, name))
		}
	}
	return nil
}

// Close closes the idle connections, and each stream after its last response. It does not interrupt calls, watches or
// leases: cancel their contexts for that.
func (c *Client) Close() {
	if c.router != nil {
		c.router.close()
	}
	for _, e := range c.pool.endpoints {
		e.close()
	}
}
