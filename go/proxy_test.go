package pinion

import (
	"io"
	"net"
	"sync"
	"testing"
)

// A proxy passes connections on to the store, and can hold its answers back.
type proxy struct {
	listener net.Listener
	// Answers wait while this is locked.
	answers sync.RWMutex
}

func newProxy(t *testing.T) *proxy {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })
	p := &proxy{listener: listener}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go p.serve(client, must(net.Dial("tcp", address)))
		}
	}()
	return p
}

func (p *proxy) serve(client, store net.Conn) {
	defer client.Close()
	go func() {
		defer store.Close()
		io.Copy(store, client)
	}()
	buffer := make([]byte, 4096)
	for count, err := store.Read(buffer); err == nil; count, err = store.Read(buffer) {
		p.answers.RLock()
		client.Write(buffer[:count])
		p.answers.RUnlock()
	}
}
