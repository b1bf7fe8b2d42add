package main

import (
	"bufio"
	"cmp"
	"context"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// pool holds the connections to one node during an overload. http.Transport runs two more goroutines for each connection,
// and keeps dialing for requests that have timed out, so on one core the generator would be overloaded before the nodes.
type pool struct {
	endpoint string
	isTLS    bool
	slots    chan struct{}
	mutex    sync.Mutex
	idle     []*connection
}

type connection struct {
	net.Conn
	buffers    *bufio.ReadWriter
	isLoggedIn bool
}

func newPool(endpoint string, connections int, isTLS bool) *pool {
	return &pool{endpoint: endpoint, isTLS: isTLS, slots: make(chan struct{}, connections)}
}

// Waits for a connection, and runs one exchange on it.
func (p *pool) use(ctx context.Context, exchange func(*connection) (isReusable bool, err error)) error {
	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	until, _ := ctx.Deadline()
	if time.Now().After(until) {
		return context.DeadlineExceeded
	}
	c, err := p.take(until)
	if err != nil {
		return err
	}
	c.SetDeadline(until)
	isReusable, err := exchange(c)
	if !isReusable {
		c.Close()
		return err
	}
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.idle = append(p.idle, c)
	return err
}

func (p *pool) take(until time.Time) (*connection, error) {
	p.mutex.Lock()
	if last := len(p.idle) - 1; last >= 0 {
		defer p.mutex.Unlock()
		c := p.idle[last]
		p.idle = p.idle[:last]
		return c, nil
	}
	p.mutex.Unlock()
	conn, err := dial(p.endpoint, until)
	if err != nil {
		return nil, err
	}
	if p.isTLS {
		conn = startTLS(conn)
	}
	return &connection{Conn: conn, buffers: bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn))}, nil
}

type socket struct{ *os.File }

func (socket) LocalAddr() net.Addr  { return nil }
func (socket) RemoteAddr() net.Addr { return nil }

// Connects to an IPv4 address and port. With net.Dialer, 8,000 failed attempts per second can take a whole core.
func dial(endpoint string, until time.Time) (net.Conn, error) {
	address := netip.MustParseAddrPort(endpoint)
	target := &syscall.SockaddrInet4{Addr: address.Addr().As4(), Port: int(address.Port())}
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	syscall.Connect(fd, target) // The next call tells the result.
	file := os.NewFile(uintptr(fd), endpoint)
	file.SetWriteDeadline(until)
	raw, _ := file.SyscallConn()
	timeout := raw.Write(func(uintptr) bool {
		err = syscall.Connect(fd, target)
		return err != syscall.EINPROGRESS && err != syscall.EALREADY
	})
	if err = cmp.Or(timeout, err); err != nil {
		file.Close()
		return nil, err
	}
	syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1)
	if *resets {
		syscall.SetsockoptLinger(fd, syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1})
	}
	return socket{file}, nil
}
