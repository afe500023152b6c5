package pinion

// A store bounds the bytes that the open transactions of a connection hold together, and refuses
// writes beyond that. So a large transaction waits here for memory before it sends its writes.
//
// A transaction waits only while those that came before it make progress. They may be waiting for
// it, because it is nested in one of them or has a lock that they need.

import (
	"context"
	"sync"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	// The store's limit, unless its messages are smaller.
	heldBytesMax = 16 << 20
	// The store counts so many bytes for a mutation besides its key and its values.
	mutationOverheadBytes = 128
	// Transactions up to this size are not counted. All that a client admits fit the limit.
	smallTxnBytesMax = 16 << 10
	// One part in so many of the limit is left for reads and for small transactions.
	sparePart = 32
	// A waiter goes on without memory after this time without progress.
	stallTimeMax = time.Second
)

// A memoryBudget has the large transactions of a client.
type memoryBudget struct {
	// The mutex also guards the members.
	mu sync.Mutex
	// Those that hold memory or wait for it, in the order of their arrival.
	members         []*holding
	bytes, bytesMax int
	progressedAt    time.Duration
	stallTime       time.Duration
}

// A holding is the memory of one attempt. Its zero value holds nothing.
type holding struct {
	// What the attempt has asked for so far. Only the attempt uses this field.
	askedBytes int

	heldBytes, wantedBytes int
	mayHoldLocks           bool
	// It went on without memory. It does not wait again, and nobody waits for its progress.
	isOverdue bool
	// When the wait ends, unless an earlier member makes progress.
	dueAt   time.Duration
	granted chan struct{}
}

func (h *holding) isLarge() bool { return h.askedBytes > smallTxnBytesMax }

// reserve waits until the session may send so many more bytes. Even if it fails, leave must follow.
func (m *memoryBudget) reserve(s *session, bytes int) *Error {
	h := &s.holding
	if bytes == 0 || h.askedBytes+bytes <= smallTxnBytesMax {
		h.askedBytes += bytes
		return nil
	}
	l := s.link
	if l == nil {
		var err *Error
		if l, err = s.client.stores.link(&s.budget); err != nil {
			return err
		}
	}
	m.mu.Lock()
	if !h.isLarge() {
		m.members = append(m.members, h)
	}
	h.askedBytes += bytes
	h.wantedBytes = h.askedBytes - h.heldBytes
	h.mayHoldLocks = s.mayHoldLocks
	h.granted = make(chan struct{})
	h.dueAt = m.progressedAt + m.stallTime
	if s.budget.pause > 0 {
		// The store has refused an earlier attempt, and would probably refuse this one now.
		h.dueAt = rpc.Now() + m.stallTime
	}
	m.bytesMax = l.heldBytesMax - l.heldBytesMax/sparePart
	m.admit()
	m.mu.Unlock()
	return m.wait(h, &s.budget, s.client.ctx.Done())
}

func (m *memoryBudget) wait(h *holding, b *budget, closed <-chan struct{}) *Error {
	for pause := m.checkStall(h); pause > 0; pause = m.checkStall(h) {
		timer := time.NewTimer(clamp(b.left(), 0, pause))
		select {
		case <-h.granted:
		case <-timer.C:
		case <-b.ctx.Done():
		case <-closed:
			timer.Stop()
			return errClientClosed
		}
		timer.Stop()
		if b.ctx.Err() == context.Canceled {
			return errCanceledInQueue
		}
		if b.check(rpc.Now()) != nil {
			return errLateInQueue
		}
	}
	return nil
}

// checkStall lets an overdue waiter go on. It returns the time that is left of the wait, or 0.
func (m *memoryBudget) checkStall(h *holding) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if h.wantedBytes == 0 {
		return 0
	}
	if left := h.dueAt - rpc.Now(); left > 0 && !h.isOverdue {
		return left
	}
	h.isOverdue = true
	m.grant(h)
	m.admit()
	return 0
}

// noteWrite tells the later members that an attempt has sent a write.
func (m *memoryBudget) noteWrite(h *holding) {
	if h.isLarge() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.noteProgress(h)
	}
}

// leave gives back all memory of an attempt. It may be repeated.
func (m *memoryBudget) leave(h *holding) {
	if h.isLarge() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.noteProgress(h)
		index, last := m.indexOf(h), len(m.members)-1
		copy(m.members[index:], m.members[index+1:])
		m.members[last] = nil
		m.members = m.members[:last]
		m.bytes -= h.heldBytes
		m.admit()
	}
	*h = holding{}
}

// admit grants memory to the oldest holder in any case, and then to the waiters in their order.
func (m *memoryBudget) admit() {
	for _, h := range m.members {
		if h.heldBytes > 0 {
			if h.wantedBytes > 0 {
				m.grant(h)
			}
			break
		}
	}
	// Those with locks come first, because other transactions may be waiting for their keys.
	for _, withLocks := range [...]bool{true, false} {
		for _, h := range m.members {
			if h.wantedBytes == 0 || h.mayHoldLocks != withLocks {
				continue
			}
			// A transaction over the limit goes alone, so that the store says tooLarge.
			if m.bytes > 0 && m.bytes+h.wantedBytes > m.bytesMax {
				return
			}
			m.grant(h)
		}
	}
}

func (m *memoryBudget) grant(h *holding) {
	m.bytes += h.wantedBytes
	h.heldBytes += h.wantedBytes
	h.wantedBytes = 0
	close(h.granted)
	m.noteProgress(h)
}

func (m *memoryBudget) noteProgress(h *holding) {
	if h.isOverdue || h.heldBytes == 0 {
		return
	}
	m.progressedAt = rpc.Now()
	for _, later := range m.members[m.indexOf(h)+1:] {
		later.dueAt = m.progressedAt + m.stallTime
	}
}

func (m *memoryBudget) indexOf(h *holding) int {
	index := 0
	for m.members[index] != h {
		index++
	}
	return index
}
