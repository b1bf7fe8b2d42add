package main

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

var (
	closeAfter = flag.String("close-after", "", "the raw client closes each connection after its connect, request or response")
	resets     = flag.Bool("resets", false, "with -deadline, close connections with a TCP reset")
)

// rawNode is a client for DynamoKV that is cheap enough to offer twice the capacity for gets from one core.
// Its endpoints begin with http://, https://, redis:// or rediss://.
type rawNode struct {
	*pool
	isRedis bool
}

func openRaw(endpoint string, connections int) (store, error) {
	scheme, address, _ := strings.Cut(endpoint, "://")
	return rawNode{newPool(address, connections, scheme == "https" || scheme == "rediss"), strings.HasPrefix(scheme, "redis")}, nil
}

func (n rawNode) put(ctx context.Context, key string, value []byte) error {
	_, err := n.call(ctx, func(out io.Writer) {
		if n.isRedis {
			fmt.Fprintf(out, "*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(key), key, len(value), value)
		} else {
			const format = "PUT %s HTTP/1.1\r\nHost: %s\r\nX-Dynamo-Context: none\r\nX-Dynamo-Request-Id: %s\r\nContent-Length: %d\r\n\r\n%s"
			fmt.Fprintf(out, format, target(key), n.endpoint, key, len(value), value)
		}
	})
	return err
}

func (n rawNode) get(ctx context.Context, key string) ([]byte, error) {
	return n.call(ctx, func(out io.Writer) {
		if n.isRedis {
			fmt.Fprintf(out, "*2\r\n$3\r\nGET\r\n$%d\r\n%s\r\n", len(key), key)
		} else {
			fmt.Fprintf(out, "GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", target(key), n.endpoint)
		}
	})
}

// Like other clients, it closes the connection of a request that times out.
func (n rawNode) call(ctx context.Context, write func(io.Writer)) (body []byte, err error) {
	read := readHTTPResponse
	if n.isRedis {
		read = readRedisReply
	}
	err = n.use(ctx, func(c *connection) (isReusable bool, err error) {
		if *closeAfter == "connect" {
			return false, errRejected
		}
		write(c.buffers)
		if err = c.buffers.Flush(); err != nil {
			return false, err
		}
		if *closeAfter == "request" {
			return false, errRejected
		}
		body, isReusable, err = read(c.buffers.Reader)
		return isReusable && *closeAfter == "", err
	})
	if until, _ := ctx.Deadline(); time.Now().After(until) {
		return nil, context.DeadlineExceeded
	}
	return body, err
}

func readHTTPResponse(in *bufio.Reader) (body []byte, isReusable bool, err error) {
	status, length, isReusable := 0, 0, true
	for {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return nil, false, err
		}
		name, value, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
		if len(name) == 0 {
			break
		}
		switch string(name) {
		case "HTTP/1.1":
			status, _ = strconv.Atoi(string(value[:3]))
		case "Content-Length:":
			length, _ = strconv.Atoi(string(value))
		case "Connection:":
			isReusable = string(value) != "close"
		}
	}
	body = make([]byte, length)
	if _, err = io.ReadFull(in, body); err != nil {
		return nil, false, err
	}
	if status == 503 {
		err = errRejected
	} else if status/100 != 2 {
		err = fmt.Errorf("status %d: %.300s", status, body)
	}
	return body, isReusable, err
}

func readRedisReply(in *bufio.Reader) (body []byte, isReusable bool, err error) {
	line, err := in.ReadString('\n')
	switch {
	case err != nil || line == "+OK\r\n":
		return nil, err == nil, err
	case strings.HasPrefix(line, "-LOADING"):
		return nil, true, errRejected
	case line[0] != '$' || line == "$-1\r\n":
		return nil, line[0] == '-', fmt.Errorf("reply %.300q", line)
	}
	length, _ := strconv.Atoi(strings.TrimSpace(line[1:]))
	body = make([]byte, length+2)
	_, err = io.ReadFull(in, body)
	return body[:length], err == nil, err
}
