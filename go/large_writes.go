package pinion

// The queue of large writes. They wait here for their window, and small calls pass them.

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	// A write is large from this size on.
	largeBytesMin  = 32 << 10
	largeWritesMax = 96
)

type largeWrites struct {
	// Only the first waiter passes front. It then waits for the window, and for a slot of calls.
	front, calls gate
	// Tells the first waiter that bytes have become free.
	freed          chan struct{}
	newestDeadline atomic.Int64

	mu     sync.Mutex
	window writeWindow
	bytes  int
	// The writes of earlier generations are set aside, and their bytes do not count.
	generation int
	isPaused   bool
}

// A largeWrite is a call that has passed the window.
type largeWrite struct {
	queue             *largeWrites
	bytes, generation int
	departure         departure
	timeout           time.Duration
	// A retry needs so much time.
	needed time.Duration
	// The start of the latest try that was sent, or 0.
	sentAt time.Duration
	// The connection of a try that its caller has cancelled, or nil.
	cancelledOn *rpc.Conn
	// The answer to the latest try closes this.
	answered chan struct{}
}

func newLargeWrites() *largeWrites {
	return &largeWrites{
		front:  make(gate, 1),
		calls:  make(gate, largeWritesMax),
		freed:  make(chan struct{}, 1),
		window: writeWindow{bytesMax: firstWindowBytes},
	}
}

// enterAtomicWrite is like enter, for an atomic write of about so many bytes.
func (a *admission) enterAtomicWrite(b *budget, bytes int) *Error {
	if bytes < largeBytesMin {
		return a.enter(a.atomicWrites, b)
	}
	return a.enterLarge(b, bytes)
}

func (a *admission) enterLarge(b *budget, bytes int) *Error {
	q := a.large
	q.newestDeadline.Store(int64(b.deadline))
	stall := a.stalls[q.calls]
	stall.join()
	defer stall.part()
	if err := a.enter(q.front, b); err != nil {
		return err
	}
	defer q.front.leave()
	for !q.fits(bytes) {
		select {
		case <-q.freed:
		case <-a.alarms.of(b):
			return a.limit.lateInQueue()
		case <-b.ctx.Done():
			if b.ctx.Err() == context.Canceled {
				return errCanceledInQueue
			}
			return a.limit.lateInQueue()
		case <-a.closed:
			return errClientClosed
		}
	}
	if err := a.enter(q.calls, b); err != nil {
		return err
	}
	stall.hasPassed.Store(true)
	if b.large = q.depart(bytes, b.deadline, b.timeout); b.large == nil {
		b.leave()
		return a.limit.lateInQueue()
	}
	return nil
}

func (q *largeWrites) fits(bytes int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.isPaused && q.window.fits(q.bytes, bytes)
}

// depart counts a write, or returns nil if that has too little time left.
func (q *largeWrites) depart(bytes int, deadline, timeout time.Duration) *largeWrite {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := rpc.Now()
	newestLeft := time.Duration(q.newestDeadline.Load()) - now
	if deadline-now < q.window.needed(q.bytes+bytes, timeout, newestLeft) {
		return nil
	}
	q.bytes += bytes
	return &largeWrite{
		queue: q, bytes: bytes, generation: q.generation, departure: q.window.depart(q.bytes),
		timeout: timeout, needed: q.window.needed(q.bytes, timeout, 0),
	}
}

// setAside stops counting the writes in flight.
func (q *largeWrites) setAside() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.window.widen(q.bytes)
	q.bytes = 0
	q.generation++
	q.wakeFirst()
}

func (q *largeWrites) wakeFirst() {
	select {
	case q.freed <- struct{}{}:
	default:
	}
}

// try sends the write once, and measures that. The wait for a connection and the pauses between
// tries are no delay of the store.
func (w *largeWrite) try(
	ctx context.Context, conn *rpc.Conn, call *rpc.Call, results answer,
) *rpc.Failure {
	w.answered = make(chan struct{})
	call.Answered = w.answered
	began := rpc.Now()
	failure := conn.Do(ctx, call)
	if failure != nil && !failure.IsSent {
		return failure
	}
	w.sentAt = began
	if failure != nil && failure.Cause == context.Canceled {
		w.cancelledOn = conn
	} else {
		w.noteEndOfTry(failure == nil && results.Refusal() == nil)
	}
	return failure
}

func (w *largeWrite) noteEndOfTry(isDone bool) {
	q := w.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	// A write that was set aside has waited for its range, and says nothing about the load.
	if w.generation == q.generation {
		q.window.noteEnd(w.departure, rpc.Now()-w.sentAt, w.timeout, isDone)
	}
}

// leave frees the write's bytes and its permit. It keeps both while a cancelled try is in flight.
func (w *largeWrite) leave(p permit, deadline time.Duration) {
	leave := func() {
		w.end()
		p.leave(deadline)
	}
	if w.cancelledOn == nil {
		leave()
		return
	}
	go func() {
		timer := time.NewTimer(deadline - rpc.Now())
		defer timer.Stop()
		select {
		case <-w.answered:
		case <-w.cancelledOn.Done():
		case <-timer.C:
		}
		w.noteEndOfTry(false)
		leave()
	}()
}

func (w *largeWrite) end() {
	q := w.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.generation != q.generation {
		return
	}
	q.bytes -= w.bytes
	wasAlone := w.sentAt != 0 && w.departure.bytes == w.bytes
	hasWaiters := len(q.front) > 0
	if pause := q.window.pause(w.bytes, w.timeout); pause > 0 && wasAlone && hasWaiters {
		q.isPaused = true
		time.AfterFunc(pause, q.resume)
	}
	q.wakeFirst()
}

func (q *largeWrites) resume() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.isPaused = false
	q.wakeFirst()
}
