package dynamokv

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"
)

const (
	connectTimeout = 3 * time.Second
	minDials       = 4
	// A node closes an idle connection after 60 seconds.
	idleTimeout = 50 * time.Second
)

// newTransport takes 0 for any number of connections.
func newTransport(caFile string, maxConnections int, tlsTimeout time.Duration) *http.Transport {
	return &http.Transport{
		DialContext: paced(maxConnections, dial),
		DialTLSContext: paced(maxConnections, func(ctx context.Context, network, address string) (net.Conn, error) {
			return dialTLS(ctx, network, address, caFile, tlsTimeout)
		}),
		// Limiting the calls is not enough: a call takes the first connection that is free, and its own handshake goes on.
		MaxConnsPerHost: maxConnections,
		// With the default of two, almost every parallel request would cost a handshake.
		MaxIdleConnsPerHost: cmp.Or(maxConnections, 256),
		IdleConnTimeout:     idleTimeout,
		DisableCompression:  true,
	}
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// A connectionNeed tells a dial about the request that has caused it. net/http passes on the values of the request's
// context, but not its end.
type connectionNeed struct {
	isSent *atomic.Bool
	ended  <-chan struct{}
}

type connectionNeedKey struct{}

var errNotNeeded = errors.New("the request no longer needs a connection")

// paced opens only a few connections at a time, and none for a request that has got another one meanwhile. Otherwise a
// short delay would make every call start a handshake, which would cause a longer delay. Watches, which have no limit,
// are not paced.
func paced(maxConnections int, dial dialFunc) dialFunc {
	if maxConnections == 0 {
		return dial
	}
	dials := make(chan struct{}, max(minDials, maxConnections/16))
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		need := ctx.Value(connectionNeedKey{}).(*connectionNeed)
		select {
		case dials <- struct{}{}:
			defer func() { <-dials }()
		case <-need.ended:
			return nil, errNotNeeded
		}
		if need.isSent.Load() {
			return nil, errNotNeeded
		}
		return dial(ctx, network, address)
	}
}

// dial opens a connection that ends with a reset. After an ordinary close, the kernel would keep resending the lost
// packets of an abandoned write, which could then replace a later one.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if err := conn.(*net.TCPConn).SetLinger(0); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func dialTLS(ctx context.Context, network, address, caFile string, timeout time.Duration) (net.Conn, error) {
	roots, err := loadCAs(caFile)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(address)
	secure := tls.Client(conn, &tls.Config{ServerName: host, RootCAs: roots})
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return resettingConn{secure}, nil
}

// A resettingConn closes without a TLS alert, which a node would take for a half-close, and which can block.
type resettingConn struct{ *tls.Conn }

func (c resettingConn) Close() error { return c.NetConn().Close() }

// loadCAs returns nil, which stands for the public CAs, if there is no file name.
func loadCAs(file string) (*x509.CertPool, error) {
	if file == "" {
		return nil, nil
	}
	pem, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA file: %w", err)
	}
	roots := x509.NewCertPool()
	// The parser would skip a certificate after a mark, and a bundle can have one for each file that it was joined from.
	if !roots.AppendCertsFromPEM(bytes.ReplaceAll(pem, []byte(byteOrderMark), nil)) {
		return nil, fmt.Errorf("the CA file %s is not PEM, or has no certificate; convert it if it is DER or UTF-16", file)
	}
	return roots, nil
}
