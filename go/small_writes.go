package pinion

// The queue of small raw writes. They wait here for their window, and reads pass them.

import (
	"sync"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

// The largest window with all its probes.
const smallGateSlots = pointCallsMax + int(stuckAfter/probeAfterMin)

type smallWrites struct {
	// A channel has a fixed capacity, so the queue itself takes the slots beyond the window.
	gate gate

	mu     sync.Mutex
	window smallWindow
	// The slots of the gate that the queue and the open writes have together.
	taken     int
	waiters   int
	isWatched bool
}

// A smallWrite is a call that has passed the window. The zero value is none.
type smallWrite struct {
	queue  *smallWrites
	ticket windowTicket
	isDone bool
}

func newSmallWrites() *smallWrites {
	q := &smallWrites{gate: make(gate, smallGateSlots), window: smallWindow{size: smallWindowFirst}}
	q.fitGate()
	return q
}

// enterRawWrite is like enter, for a raw call that writes about so many bytes.
func (a *admission) enterRawWrite(b *budget, bytes int) *Error {
	if bytes >= largeBytesMin {
		return a.enterLarge(b, bytes)
	}
	q := a.small
	select {
	case q.gate <- struct{}{}:
	default:
		q.countWaiters(1)
		err := a.wait(q.gate, nil, b)
		q.countWaiters(-1)
		if err != nil {
			return err
		}
	}
	b.small = smallWrite{queue: q, ticket: q.start(b.timeout)}
	err := a.enter(a.point, b)
	if err != nil {
		b.small.leave()
	}
	return err
}

func (q *smallWrites) start(timeout time.Duration) windowTicket {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.taken++
	ticket := q.window.start(rpc.Now(), timeout)
	q.fitGate()
	return ticket
}

func (q *smallWrites) slots() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.window.slots()
}

// fitGate leaves as many slots to writes as the window has. It needs the mutex.
func (q *smallWrites) fitGate() {
	wanted := smallGateSlots - q.window.slots() + q.window.open()
	for ; q.taken > wanted; q.taken-- {
		q.gate.leave()
	}
	for ; q.taken < wanted; q.taken++ {
		select {
		case q.gate <- struct{}{}:
		default:
			return
		}
	}
}

func (q *smallWrites) countWaiters(change int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiters += change
	if q.waiters > 0 && !q.isWatched {
		q.isWatched = true
		time.AfterFunc(q.window.beginTicks(), q.tick)
	}
}

func (q *smallWrites) tick() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isWatched = q.waiters > 0; q.isWatched {
		time.AfterFunc(q.window.tick(), q.tick)
		q.fitGate()
	}
}

// leave may be repeated.
func (w *smallWrite) leave() {
	q := w.queue
	if q == nil {
		return
	}
	w.queue = nil
	took := rpc.Now() - w.ticket.at
	q.mu.Lock()
	defer q.mu.Unlock()
	q.window.end(w.ticket, took, w.isDone)
	q.fitGate()
}
