package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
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
	connect    = flag.Bool("connect", false, "the raw client opens all of its connections beforehand")
	// After a long wait, a request has much less time than the node is told.
	queue = flag.Int("queue", 64, "how many requests of the raw client may wait for a connection to each node")
)

var errNoConnection = errors.New("all connections are in use")

// rawNode is a client for DynamoKV that is cheap enough to offer twice the capacity for gets from one core.
// Its endpoints begin with http://, https://, redis:// or rediss://.
type rawNode struct {
	*pool
	isRedis bool
	// The header lines of an HTTP request that never change.
	headers string
}

func openRaw(endpoint string, connections int) (store, error) {
	scheme, address, _ := strings.Cut(endpoint, "://")
	headers := "Host: " + address
	if *credentials != "" {
		headers += "\r\nAuthorization: Basic " + base64.StdEncoding.EncodeToString([]byte(*credentials))
	}
	return rawNode{newPool(address, connections, scheme == "https" || scheme == "rediss"), strings.HasPrefix(scheme, "redis"), headers}, nil
}

// Each connection sends a get, because a node soon closes one that has sent nothing.
func (n rawNode) fillPool(ctx context.Context, key string) {
	var opened []*connection
	for range cap(n.slots) {
		n.get(ctx, key)
		opened, n.idle = append(opened, n.idle...), nil
	}
	n.idle = opened
}

func (n rawNode) put(ctx context.Context, key string, value []byte) error {
	_, err := n.call(ctx, func(out io.Writer) {
		if n.isRedis {
			fmt.Fprintf(out, "*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(key), key, len(value), value)
		} else {
			const format = "PUT %s HTTP/1.1\r\n%s\r\nX-Dynamo-Context: none\r\nX-Dynamo-Request-Id: %s\r\nContent-Length: %d\r\n\r\n%s"
			fmt.Fprintf(out, format, target(key), n.headers, key, len(value), value)
		}
	})
	return err
}

func (n rawNode) get(ctx context.Context, key string) ([]byte, error) {
	return n.call(ctx, func(out io.Writer) {
		if n.isRedis {
			fmt.Fprintf(out, "*2\r\n$3\r\nGET\r\n$%d\r\n%s\r\n", len(key), key)
		} else {
			fmt.Fprintf(out, "GET %s HTTP/1.1\r\n%s\r\n\r\n", target(key), n.headers)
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
		if n.isRedis && *credentials != "" && !c.isLoggedIn {
			fmt.Fprintf(c.Conn, "AUTH %s\r\n", strings.Replace(*credentials, ":", " ", 1))
			if _, _, err = read(c.buffers.Reader); err != nil {
				return false, err
			}
			c.isLoggedIn = true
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
	if body, err = readBody(in, length); err != nil {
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
	if body, err = readBody(in, length+2); err != nil {
		return nil, false, err
	}
	return body[:length], true, nil
}

// Only the length of a small body stays valid, because fresh memory for each would slow the generator down.
func readBody(in *bufio.Reader, length int) ([]byte, error) {
	if length <= in.Size() {
		defer in.Discard(length)
		return in.Peek(length)
	}
	body := make([]byte, length)
	_, err := io.ReadFull(in, body)
	return body, err
}
