package dynamokv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"

	"github.com/coder/websocket"
)

const streamProtocol = "dynamokv.v1"

// A refusal says that an endpoint takes connections, but opens no stream.
type refusal struct {
	status int // It is 0 if the response was missing, or not HTTP.
}

func (r *refusal) Error() string {
	return fmt.Sprintf("the upgrade was refused with status %d", r.status)
}

// A socket is a WebSocket that can be reset. One goroutine may read while another writes.
type socket struct {
	messages *websocket.Conn
	conn     *upgradedConn
	input    bytes.Buffer
}

// openSocket fails with a *refusal if plain requests are worth trying. The context covers only the handshake, in
// the course of which it calls onConnect.
func openSocket(ctx context.Context, url, caFile string, login login, onConnect func()) (*socket, error) {
	var isConnected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) {
		isConnected.Store(true)
		onConnect()
	}})
	upgrade := &upgrader{transport: newTransport(caFile, 0, openTimeout), login: login}
	// This also ends a dial that has outlasted the context.
	defer upgrade.transport.CloseIdleConnections()
	messages, _, err := websocket.Dial(ctx, url+"/v1/stream", &websocket.DialOptions{
		HTTPClient:   &http.Client{Transport: upgrade},
		Subprotocols: []string{streamProtocol},
	})
	switch {
	case err == nil:
		messages.SetReadLimit(maxMessageBytes)
		return &socket{messages: messages, conn: upgrade.conn}, nil
	case isConnected.Load() && ctx.Err() == nil:
		return nil, &refusal{upgrade.status}
	case upgrade.err != nil:
		// The library would wrap it in three more sentences.
		return nil, upgrade.err
	}
	return nil, err
}

// An upgrader sends the handshake's request. It keeps the connection, and shows the library no redirect to follow.
type upgrader struct {
	transport *http.Transport
	login     login

	status int
	conn   *upgradedConn
	err    error
}

func (u *upgrader) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	u.login.authorize(request)
	r, err := u.transport.RoundTrip(request)
	if u.err = err; err != nil {
		return nil, err
	}
	u.status = r.StatusCode
	conn, isUpgraded := r.Body.(io.ReadWriteCloser)
	if !isUpgraded || r.Header.Get("Sec-WebSocket-Protocol") != streamProtocol {
		r.Body.Close()
		return nil, &refusal{r.StatusCode}
	}
	u.conn = &upgradedConn{ReadWriter: conn, close: sync.OnceValue(conn.Close)}
	r.Body = u.conn
	return r, nil
}

// read returns the next message, which is valid until the next read.
func (s *socket) read() ([]byte, error) {
	kind, message, err := s.messages.Reader(context.Background())
	if err != nil {
		return nil, err
	}
	if kind != websocket.MessageBinary {
		return nil, errors.New("the stream has a text message")
	}
	s.input.Reset()
	_, err = s.input.ReadFrom(message)
	return s.input.Bytes(), err
}

// write sends a message with one system call, where the library would make one for every 4 KiB.
func (s *socket) write(message []byte) error {
	s.conn.cork()
	return errors.Join(s.messages.Write(context.Background(), websocket.MessageBinary, message), s.conn.uncork())
}

// reset returns once the kernel has dropped what it had yet to send. It does not wait for the other side.
func (s *socket) reset() { s.conn.Close() }

// An upgradedConn is a connection from dial, which ends with a reset. While it is corked, it collects what is written.
type upgradedConn struct {
	io.ReadWriter
	close func() error // A second caller waits for the first.

	mutex    sync.Mutex // The library answers pings from the goroutine that reads.
	isCorked bool
	held     []byte
}

func (c *upgradedConn) Close() error { return c.close() }

func (c *upgradedConn) Write(data []byte) (int, error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if !c.isCorked {
		return c.ReadWriter.Write(data)
	}
	c.held = append(c.held, data...)
	return len(data), nil
}

func (c *upgradedConn) cork() {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.isCorked = true
}

func (c *upgradedConn) uncork() error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	_, err := c.ReadWriter.Write(c.held)
	c.isCorked, c.held = false, c.held[:0]
	return err
}
