package rpc

import (
	"crypto/tls"
	"sort"
	"syscall"
	"time"

	"pinion.invalid/pinion/internal/wire"
)

const (
	// With so many bytes, the writer does not wait for the calls of resuming callers.
	writeBytesMin = 64 << 10
	// A larger buffer is freed when the writer has nothing to do.
	keptBytesMax = 256 << 10
	// How long the reader may look for the store's last words after a write has failed.
	lastWordsTimeMax = 250 * time.Millisecond
	// After so long without a write, the store may have ended the connection unnoticed.
	idleTimeMin = 10 * time.Millisecond
)

type span struct{ start, end int }

// An outbox holds the messages that the writer has not taken yet.
type outbox struct {
	wire.Builder
	// The number of the write that will carry them.
	write     uint64
	withdrawn []span
	// No answer was due when the first call was added.
	followsIdle bool
}

func (o *outbox) withdraw(bytes span) { o.withdrawn = append(o.withdrawn, bytes) }

// take returns the messages that were not withdrawn, and goes on with the spare buffer.
func (o *outbox) take(spare []byte) []byte {
	taken := o.Bytes
	if len(o.withdrawn) > 0 {
		taken = without(taken, o.withdrawn)
	}
	o.Bytes, o.withdrawn, o.followsIdle = spare[:0], nil, false
	o.write++
	return taken
}

func without(bytes []byte, spans []span) []byte {
	sort.Slice(spans, func(i, j int) bool { return spans[i].start < spans[j].start })
	kept, next := bytes[:0], 0
	for _, gap := range spans {
		kept = append(kept, bytes[next:gap.start]...)
		next = gap.end
	}
	return append(kept, bytes[next:]...)
}

func (c *Conn) flush() { signal(c.wakeWriter) }

// flushSoon wakes the writer, unless the last resuming caller will.
func (c *Conn) flushSoon() {
	if c.resuming.Load() == 0 {
		c.flush()
	}
}

// resumed notes that a caller runs again, or that the reader has no message left.
func (c *Conn) resumed() {
	if c.resuming.Add(-1) != 0 {
		return
	}
	c.mu.Lock()
	hasBytes := len(c.outbox.Bytes) > 0
	c.mu.Unlock()
	if hasBytes {
		c.flush()
	}
}

func (c *Conn) writeAll() {
	var buffer []byte
	for wrote := Now(); ; {
		select {
		case <-c.wakeWriter:
		case <-c.done:
			return
		}
		if Now()-wrote > idleTimeMin {
			c.awaitUnreadEnd()
		}
		if buffer = c.takeWrite(buffer); len(buffer) == 0 {
			continue
		}
		if _, err := c.socket.Write(buffer); err != nil {
			c.closeAfterLastWords(err)
			return
		}
		wrote = Now()
		if cap(buffer) > keptBytesMax && len(c.wakeWriter) == 0 {
			buffer = nil
		}
	}
}

// takeWrite returns the bytes to write, or none while resuming callers may add to them.
func (c *Conn) takeWrite(spare []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resuming.Load() != 0 && len(c.outbox.Bytes) < writeBytesMin {
		return spare[:0]
	}
	c.sendQueue.wakeFirst()
	return c.outbox.take(spare)
}

// awaitUnreadEnd lets the reader see an end that has arrived on an idle connection, for example
// while the process was paused. The calls then stay unsent, and even writes can be repeated.
func (c *Conn) awaitUnreadEnd() {
	c.mu.Lock()
	followsIdle := c.outbox.followsIdle
	c.mu.Unlock()
	socket := c.socket
	if secure, ok := socket.(*tls.Conn); ok {
		socket = secure.NetConn()
	}
	tcp, ok := socket.(syscall.Conn)
	if !ok || !followsIdle {
		return
	}
	raw, err := tcp.SyscallConn()
	// The reader takes the input, or closes the socket.
	for err == nil && hasInput(raw) {
		time.Sleep(time.Millisecond)
	}
}

// closeAfterLastWords lets the reader find an Abort or an alert, which says more than the error.
func (c *Conn) closeAfterLastWords(err error) {
	timer := time.NewTimer(lastWordsTimeMax)
	defer timer.Stop()
	select {
	case <-c.done:
	case <-timer.C:
		c.Close(err)
	}
}
