package pinion

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// A proxy passes connections on to a store. It can hold its answers back, and lose connections.
type proxy struct {
	listener net.Listener
	// Answers wait while this is locked.
	answers sync.RWMutex
	// The answers of connections with a number up to this one are dropped.
	forgotten atomic.Int64

	mu sync.Mutex
	// New connections are closed at once if this is empty.
	target  string
	clients []net.Conn
}

func newProxy(t *testing.T) *proxy {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })
	p := &proxy{listener: listener, target: address}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			p.mu.Lock()
			p.clients = append(p.clients, client)
			go p.serve(client, p.target, int64(len(p.clients)))
			p.mu.Unlock()
		}
	}()
	return p
}

func (p *proxy) address() string { return p.listener.Addr().String() }

func (p *proxy) connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.clients)
}

// leadTo ends all connections, and passes later ones to another address.
func (p *proxy) leadTo(target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.target = target
	for _, client := range p.clients {
		client.Close()
	}
}

// forget drops all further answers of the present connections.
func (p *proxy) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgotten.Store(int64(len(p.clients)))
}

func (p *proxy) serve(client net.Conn, target string, number int64) {
	defer client.Close()
	if target == "" {
		return
	}
	store, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	go func() {
		defer store.Close()
		io.Copy(store, client)
	}()
	buffer := make([]byte, 4096)
	for count, err := store.Read(buffer); err == nil; count, err = store.Read(buffer) {
		p.answers.RLock()
		if number > p.forgotten.Load() {
			client.Write(buffer[:count])
		}
		p.answers.RUnlock()
	}
}
