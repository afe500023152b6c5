package pinion

// A timeout may mean that a store is cut off, so the client moves on. But it may also mean that the
// store is overloaded, and the new connections of many clients would then take all its time.

import (
	"sync"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

// Timeouts make a client leave an endpoint at most once in this time.
const leavesAfterTimeoutEvery = 10 * time.Second

// timeoutLeaves has the recent times at which the client has left a socket after a timeout.
type timeoutLeaves struct {
	mu       sync.Mutex
	bySocket map[string]time.Duration
}

// take reports whether the client may leave a link now, and notes that it does.
func (t *timeoutLeaves) take(l *link) bool {
	if !l.isUsable() {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := rpc.Now()
	recent := map[string]time.Duration{l.socket: now}
	for socket, left := range t.bySocket {
		if now-left >= leavesAfterTimeoutEvery {
			continue
		}
		if socket == l.socket {
			return false
		}
		recent[socket] = left
	}
	t.bySocket = recent
	return true
}
