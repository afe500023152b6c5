package pinion

// A store bounds the bytes that the open transactions of a connection hold together, and refuses
// writes beyond that. So a large transaction waits here for room before it sends its writes.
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
	// A waiter goes on without room after this time without progress.
	stallTimeMax = time.Second
)

// holdings has the large transactions of a client.
type holdings struct {
	// The mutex also guards the members.
	mu sync.Mutex
	// Those that hold room or wait for it, in the order of their arrival.
	members         []*holding
	bytes, bytesMax int
	progressedAt    time.Duration
	stallTime       time.Duration
}

// A holding is the room of one attempt. Its zero value holds nothing.
type holding struct {
	// What the attempt has asked for so far. Only the attempt uses this field.
	askedBytes int

	heldBytes, wantedBytes int
	mayHoldLocks           bool
	// It went on without room. It does not wait again, and nobody waits for its progress.
	isOverdue bool
	// When the wait ends, unless an earlier member makes progress.
	dueAt   time.Duration
	granted chan struct{}
}

func (h *holding) isLarge() bool { return h.askedBytes > smallTxnBytesMax }

// reserve waits until the session may send so many more bytes. Even if it fails, leave must follow.
func (hs *holdings) reserve(s *session, bytes int) *Error {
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
	hs.mu.Lock()
	if !h.isLarge() {
		hs.members = append(hs.members, h)
	}
	h.askedBytes += bytes
	h.wantedBytes = h.askedBytes - h.heldBytes
	h.mayHoldLocks = s.mayHoldLocks
	h.granted = make(chan struct{})
	h.dueAt = hs.progressedAt + hs.stallTime
	if s.budget.pause > 0 {
		// The store has refused an earlier attempt, and would probably refuse this one now.
		h.dueAt = rpc.Now() + hs.stallTime
	}
	hs.bytesMax = l.heldBytesMax - l.heldBytesMax/sparePart
	hs.admit()
	hs.mu.Unlock()
	return hs.wait(h, &s.budget, s.client.ctx.Done())
}

func (hs *holdings) wait(h *holding, b *budget, closed <-chan struct{}) *Error {
	for pause := hs.checkStall(h); pause > 0; pause = hs.checkStall(h) {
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
			return errCanceledInLine
		}
		if b.check(rpc.Now()) != nil {
			return errLateInLine
		}
	}
	return nil
}

// checkStall lets an overdue waiter go on. It returns the time that is left of the wait, or 0.
func (hs *holdings) checkStall(h *holding) time.Duration {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h.wantedBytes == 0 {
		return 0
	}
	if left := h.dueAt - rpc.Now(); left > 0 && !h.isOverdue {
		return left
	}
	h.isOverdue = true
	hs.grant(h)
	hs.admit()
	return 0
}

// noteWrite tells the later members that an attempt has sent a write.
func (hs *holdings) noteWrite(h *holding) {
	if h.isLarge() {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		hs.noteProgress(h)
	}
}

// leave gives back all room of an attempt. It may be repeated.
func (hs *holdings) leave(h *holding) {
	if h.isLarge() {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		hs.noteProgress(h)
		index, last := hs.indexOf(h), len(hs.members)-1
		copy(hs.members[index:], hs.members[index+1:])
		hs.members[last] = nil
		hs.members = hs.members[:last]
		hs.bytes -= h.heldBytes
		hs.admit()
	}
	*h = holding{}
}

// admit grants room to the oldest holder in any case, and then to the waiters in their order.
func (hs *holdings) admit() {
	for _, h := range hs.members {
		if h.heldBytes > 0 {
			if h.wantedBytes > 0 {
				hs.grant(h)
			}
			break
		}
	}
	// Those with locks come first, because other transactions may be waiting for their keys.
	for _, withLocks := range [...]bool{true, false} {
		for _, h := range hs.members {
			if h.wantedBytes == 0 || h.mayHoldLocks != withLocks {
				continue
			}
			// A transaction over the limit goes alone, so that the store says tooLarge.
			if hs.bytes > 0 && hs.bytes+h.wantedBytes > hs.bytesMax {
				return
			}
			hs.grant(h)
		}
	}
}

func (hs *holdings) grant(h *holding) {
	hs.bytes += h.wantedBytes
	h.heldBytes += h.wantedBytes
	h.wantedBytes = 0
	close(h.granted)
	hs.noteProgress(h)
}

func (hs *holdings) noteProgress(h *holding) {
	if h.isOverdue || h.heldBytes == 0 {
		return
	}
	hs.progressedAt = rpc.Now()
	for _, later := range hs.members[hs.indexOf(h)+1:] {
		later.dueAt = hs.progressedAt + hs.stallTime
	}
}

func (hs *holdings) indexOf(h *holding) int {
	index := 0
	for hs.members[index] != h {
		index++
	}
	return index
}
