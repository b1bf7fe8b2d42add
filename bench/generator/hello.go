package main

import (
	"crypto/tls"
	"flag"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// A key share takes half a millisecond. A burst of new connections would keep the generator's one core from everything
// else, which clients on many hosts would not suffer.
var hellos = flag.Int("hellos", 0, "how many TLS handshakes the raw client keeps prepared")

// Half of the connections offer the usual groups with ML-KEM, and half those without it. The generator has no time to
// verify certificates.
var tlsConfigs = [...]*tls.Config{
	{InsecureSkipVerify: true},
	{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}},
}

// A hello is a TLS client that has begun its handshake, and waits for a connection on which to send it.
type hello struct {
	net.Conn
	client    *tls.Conn
	onWrite   func()
	connected chan struct{}
}

var prepared chan *hello

func newHello() *hello {
	ready := make(chan struct{})
	h := &hello{onWrite: sync.OnceFunc(func() { close(ready) }), connected: make(chan struct{})}
	h.client = tls.Client(h, tlsConfigs[rand.N(len(tlsConfigs))])
	go h.client.Handshake() // The first write returns its error.
	<-ready
	return h
}

func (h *hello) Write(bytes []byte) (int, error) {
	h.onWrite()
	<-h.connected
	return h.Conn.Write(bytes)
}

func prepareHellos() {
	prepared = make(chan *hello, *hellos)
	for range *hellos {
		prepared <- newHello()
	}
	go func() {
		for *hellos > 0 {
			prepared <- newHello()
			time.Sleep(time.Millisecond)
		}
	}()
}

func startTLS(conn net.Conn) net.Conn {
	var h *hello
	select {
	case h = <-prepared:
	default:
		h = newHello()
	}
	h.Conn = conn
	close(h.connected)
	return h.client
}
