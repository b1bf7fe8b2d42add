package dynamokv

// This file implements the section "Rules for routing" of docs/clients.md.

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	tableRefresh     = 5 * time.Second
	slowTableRefresh = time.Minute // For a cluster in which every node owns every key.
	maxTableAge      = 10 * time.Second
	probeTimeout     = 2 * time.Second
	// The members share this many attempts in flight equally, which bounds the client's connections.
	maxRouted = 200
	// A key is hot after this many gets. The counts start over with each table, and after maxCounted keys.
	hotGets    = 8
	maxCounted = 1024
	// The application is warned once this many probes and fetches have failed, with no routed call between them.
	warnAfter = 3
)

var pathOfKey = regexp.MustCompile(`^/v1/(?:kv|items)/([^/]+)/([^/]+)`)

type memberState int

const (
	unknown   memberState = iota
	suspended             // It is being probed, or has failed. The next table makes it unknown again.
	ready
)

type member struct {
	*endpoint
	state  memberState
	routed int // The attempts in flight.
}

// A router sends a call's first attempt straight to an owner of its key, which saves a hop. No call waits for the table
// or for a probe.
type router struct {
	client *Client
	scheme string // That of the members.
	// It ends when the client is closed.
	ctx  context.Context
	stop context.CancelFunc

	mutex              sync.Mutex
	refreshAt, expires time.Time
	clusterID          string
	members            map[string]*member // By address.
	owners             []owners           // By partition.
	gets               map[uint16]int     // The number of recent gets, by the top bits of the key's position.
	failures           int
	hasWarned          bool
}

type owners struct {
	first  *member   // The first that is reachable, or nil.
	nearby []*member // Those for plain requests.
}

// A route is where one attempt goes. It must be passed to finish.
type route struct {
	*member
	clusterID string
}

type routingTable struct {
	ClusterID, Zone string
	Replicas        int
	Members         []struct {
		Address, Zone string
		Reachable     bool
	}
	Owners [][]uint
}

// newRouter returns nil if an endpoint has a path, and so is a proxy's, or if FIPS mode forbids MD5. It also does if a
// password would go to the members in the clear, because an http endpoint may be a sidecar that adds TLS.
func newRouter(c *Client) *router {
	hasPath := func(e *endpoint) bool { return strings.Count(e.url, "/") > 2 }
	if _, err := md5.New().Write([]byte{0}); err != nil || slices.ContainsFunc(c.pool.endpoints, hasPath) {
		return nil
	}
	scheme := "http"
	if slices.ContainsFunc(c.pool.endpoints, func(e *endpoint) bool { return !isPlaintext(e.url) }) {
		scheme = "https"
	} else if c.login.Load().user != "" {
		return nil
	}
	ctx, stop := context.WithCancel(context.Background())
	return &router{client: c, scheme: scheme, ctx: ctx, stop: stop}
}

// route returns nil if the call should start at the configured endpoints.
func (r *router) route(call *call) *route {
	names := pathOfKey.FindStringSubmatch(call.path)
	if names == nil {
		return nil
	}
	bucket, _ := url.PathUnescape(names[1])
	key, _ := url.PathUnescape(names[2])
	hash := md5.Sum(append(binary.AppendUvarint(nil, uint64(len(bucket))), bucket+key...))
	position := binary.BigEndian.Uint16(hash[:])

	r.mutex.Lock()
	defer r.mutex.Unlock()
	now := time.Now()
	if now.After(r.refreshAt) {
		r.refreshAt = now.Add(tableRefresh)
		go r.refresh()
	}
	if now.After(r.expires) {
		return nil
	}
	m := r.choose(call, position)
	if m != nil && m.state == unknown {
		m.state = suspended
		go r.probe(route{m, r.clusterID})
	}
	if m == nil || m.state != ready || m.routed >= max(1, maxRouted/len(r.members)) {
		return nil
	}
	m.routed++
	r.failures = 0
	return &route{m, r.clusterID}
}

// choose needs the mutex. It returns nil if no owner is reachable.
func (r *router) choose(call *call, position uint16) *member {
	owners := r.owners[int(position)*len(r.owners)>>16]
	// Every node would forward a conditional request to the first owner.
	isConditional := call.header.Get("If-Match") != "" || call.header.Get("If-None-Match") == "*" || call.query.Get("consistent") == "true"
	if isConditional || owners.first == nil {
		return owners.first
	}
	if call.method != http.MethodGet && call.method != http.MethodHead {
		return owners.nearby[0]
	}
	if len(r.gets) >= maxCounted {
		clear(r.gets)
	}
	r.gets[position]++
	return owners.nearby[max(0, r.gets[position]-hotGets)%len(owners.nearby)]
}

// finish ends an attempt, and reports whether its call should go on to the configured endpoints.
func (r *router) finish(to *route, err *Error, isAbandoned bool) bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	to.routed--
	switch {
	case err == nil || isAbandoned || err.Code == "stamp_refused":
		return false
	case err.Code == "overloaded":
		return true // The member stays in use, because forwarding would only add to an overload.
	case !err.Retriable && err.Code != "misdirected_request" && err.Code != "invalid_response":
		return false
	case err.Code == "timeout":
		// If the path to all members is cut, calls must not find that out by waiting for each of them.
		for _, other := range r.members {
			if other.state == ready {
				other.state = unknown
			}
		}
	}
	to.state = suspended
	return true
}

func (r *router) probe(to route) {
	probe := &call{method: http.MethodHead, path: "/v1/time", accepts: isOK, clusterID: to.clusterID}
	if _, err := r.client.exchange(r.ctx, probe, to.endpoint, time.Now().Add(probeTimeout)); err != nil {
		r.countFailure(err)
		return
	}
	r.mutex.Lock()
	defer r.mutex.Unlock()
	to.state, r.failures = ready, 0
}

func (r *router) countFailure(reason error) {
	r.mutex.Lock()
	r.failures++
	warns := r.failures >= warnAfter && !r.hasWarned && r.ctx.Err() == nil
	r.hasWarned = r.hasWarned || warns
	r.mutex.Unlock()
	// The application's log handler may block, or use the client.
	if warns {
		slog.Warn("DynamoKV: routing does not work, so calls take an extra hop. Let this client reach the nodes' own "+
			"addresses, or switch routing off.", "reason", reason.Error())
	}
}

func (r *router) refresh() {
	var table routingTable
	// The lane of watches has no queue, so the fetch neither waits for other calls nor delays them.
	response, err := r.client.send(r.ctx, &call{method: http.MethodGet, path: "/v1/ring", accepts: isOK, lane: watchLane})
	if err == nil && (json.Unmarshal(response.body, &table) != nil || len(table.Owners) == 0) {
		err = errors.New("it is malformed")
	}
	if err != nil {
		r.countFailure(fmt.Errorf("no routing table: %w", err))
	}
	r.mutex.Lock()
	defer r.mutex.Unlock()
	switch {
	case err != nil:
		// Calls work without a table. If the endpoints are really failing, the calls report that.
		r.expires = time.Time{}
	case len(table.Members) <= table.Replicas:
		r.expires, r.refreshAt = time.Time{}, time.Now().Add(slowTableRefresh)
	default:
		r.install(table)
	}
}

// install needs the mutex. The connections to a member that has left close when they have been idle for long enough.
func (r *router) install(table routingTable) {
	configured := r.client.pool.endpoints
	members, zones := map[string]*member{}, map[string]bool{table.Zone: true}
	for _, each := range table.Members {
		address := r.scheme + "://" + each.Address
		if _, err := url.Parse(address); err != nil || each.Address == "" {
			continue
		}
		i := slices.IndexFunc(configured, func(e *endpoint) bool { return e.url == address })
		m := r.members[each.Address]
		switch {
		case m == nil && i >= 0:
			m = &member{endpoint: configured[i]}
		case m == nil:
			m = &member{endpoint: r.client.newEndpoint(address)}
			m.transports[plainLane] = newTransport(r.client.caFile, max(1, maxRouted/len(table.Members)), connectTimeout)
		case m.state == suspended:
			m.state = unknown
		}
		members[each.Address] = m
		zones[each.Zone] = zones[each.Zone] || i >= 0
	}
	r.owners, r.gets = nil, map[uint16]int{}
	for _, indexes := range table.Owners {
		var usable, inZone []*member
		for _, i := range indexes {
			if i >= uint(len(table.Members)) || !table.Members[i].Reachable || members[table.Members[i].Address] == nil {
				continue
			}
			m := members[table.Members[i].Address]
			usable = append(usable, m)
			if zones[table.Members[i].Zone] {
				inZone = append(inZone, m)
			}
		}
		if inZone == nil {
			inZone = usable
		}
		r.owners = append(r.owners, owners{first: cmp.Or(usable...), nearby: inZone})
	}
	r.members, r.clusterID, r.expires = members, table.ClusterID, time.Now().Add(maxTableAge)
}

func (r *router) close() {
	r.stop()
	r.mutex.Lock()
	defer r.mutex.Unlock()
	for _, m := range r.members {
		m.close()
	}
}

func isOK(r *response) bool { return r.status == http.StatusOK }
