package main

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"sync"
)

var routing = flag.Bool("routing", false, "send each request to the first owner of its key in DynamoKV; the ring must not change")

// The first owner of each partition. All endpoints share it, as the endpoints of one client would.
var routes struct {
	once   sync.Once
	owners []httpNode
	err    error
}

func loadRoutes(from httpNode, connections int) error {
	routes.once.Do(func() { routes.owners, routes.err = fetchRoutes(from, connections) })
	return routes.err
}

func fetchRoutes(from httpNode, connections int) ([]httpNode, error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	request, err := from.request(ctx, http.MethodGet, "/v1/ring", nil)
	if err != nil {
		return nil, err
	}
	body, _, err := from.send(request)
	var table struct {
		Members []struct{ Address string }
		Owners  [][]int
	}
	if err == nil {
		err = json.Unmarshal(body, &table)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot get the routing table: %w", err)
	}
	var members, owners []httpNode
	for _, member := range table.Members {
		members = append(members, newHTTPNode(member.Address, connections))
	}
	for _, indexes := range table.Owners {
		owners = append(owners, members[indexes[0]])
	}
	return owners, nil
}

// See RoutingTable in common/api/http.ts.
func ownerOf(key string) httpNode {
	position := md5.Sum(append(binary.AppendUvarint(nil, uint64(len(*bucket))), *bucket+key...))
	return routes.owners[int(binary.BigEndian.Uint16(position[:]))*len(routes.owners)>>16]
}
