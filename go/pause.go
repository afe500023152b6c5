package pinion

// A client's half of load shedding: the pause that an overloaded store asks for.
//
// During a pause the client has no more work in flight than it had at the refusal, and the place of
// each refused call stays empty. So admitted work still makes room for new work, and the store
// stays busy without refusing more. Work is a transaction or an atomic write.

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A store gives a call with a header at most this time.
const headerTimeoutMax = time.Minute

// pauses counts a client's work in flight, and holds new work back during a pause.
type pauses struct {
	inFlight atomic.Int64
	// It is nil between pauses, and changes only under the mutex.
	running atomic.Pointer[pause]
	// The link for new calls.
	current *atomic.Pointer[link]
	mu      sync.Mutex
}

type pause struct {
	// The link and the refusal that have started it. The refusal has its length.
	link    *link
	refusal *Error
	bound   atomic.Int64
	timer   *time.Timer
	ended   chan struct{}
}

// A place is the work of one budget, while it counts as in flight. The zero value is none.
type place struct {
	pauses *pauses
	// A store that refuses the latest try for overload asks for at least this pause.
	pauseMin time.Duration
}

// enterWork waits for a slot with enter, and then until no pause holds the work back. It has no
// slot during that wait. Unless it fails, the caller must leave the budget.
func (a *admission) enterWork(b *budget, enter func() *Error) *Error {
	for {
		if err := enter(); err != nil {
			return err
		}
		holding := a.pauses.tryEnter(b)
		if holding == nil {
			return nil
		}
		b.leave()
		if err := a.awaitEnd(holding, b); err != nil {
			return err
		}
	}
}

// awaitEnd fails if the work then has less time left than the pause was long. All work that has
// gathered in a pause would otherwise be sent at its end, and be refused.
func (a *admission) awaitEnd(p *pause, b *budget) *Error {
	select {
	case <-p.ended:
		if b.left() >= p.refusal.retryAfter {
			return nil
		}
	case <-a.alarms.of(b):
	case <-b.ctx.Done():
		if b.ctx.Err() == context.Canceled {
			return errCanceledInQueue
		}
	case <-a.closed:
		return errClientClosed
	}
	return p.refusal
}

// tryEnter gives the budget a place, or returns the pause that holds it back.
func (p *pauses) tryEnter(b *budget) *pause {
	count := p.inFlight.Add(1)
	running := p.running.Load()
	// Only new work makes the client replace a lost link. An outer transaction waits for inner work.
	if running != nil && count > running.bound.Load() && p.current.Load().isUsable() {
		p.inFlight.Add(-1)
		if depthIn(b.ctx)+functionsOnStack() == 0 {
			return running
		}
		p.inFlight.Add(1)
	}
	b.place = place{pauses: p}
	return nil
}

func (p *pauses) noteRefusal(l *link, refusal *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !l.hasStoreOf(p.current.Load()) {
		return
	}
	running := p.running.Load()
	if running != nil {
		running.bound.Store(clamp(running.bound.Load()-1, 0, running.bound.Load()))
		return
	}
	running = &pause{link: l, refusal: refusal, ended: make(chan struct{})}
	running.bound.Store(p.inFlight.Load() - 1)
	running.timer = time.AfterFunc(refusal.retryAfter, func() {
		p.endIf(func(other *pause) bool { return other == running })
	})
	p.running.Store(running)
}

// noteMove ends the pause of any other store than that of the new current link.
func (p *pauses) noteMove(l *link) {
	p.endIf(func(running *pause) bool { return !running.link.hasStoreOf(l) })
}

func (p *pauses) endIf(isOver func(*pause) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if running := p.running.Load(); running != nil && isOver(running) {
		p.running.Store(nil)
		running.timer.Stop()
		close(running.ended)
	}
}

// noteTimeout notes the time that the store gives a try.
func (p *place) noteTimeout(timeout time.Duration) {
	// A retry may have less time than the short pause of a store that finds no leader.
	if p.pauseMin > 0 {
		timeout = longer(timeout, tellingTimeMin)
	}
	p.pauseMin = timeout
}

// noteError marks the error of an overloaded store, and starts or tightens the pause.
func (p *place) noteError(l *link, err *Error) {
	if p.pauses == nil || err.Kind != "serverBusy" || err.Code != "" || err.retryAfter < p.pauseMin {
		return
	}
	// No further try fits the deadline.
	err.isOverload, err.cause = true, context.DeadlineExceeded
	p.pauses.noteRefusal(l, err.because(err.cause))
}

// leave may be repeated.
func (p *place) leave() {
	if p.pauses != nil {
		p.pauses.inFlight.Add(-1)
		p.pauses = nil
	}
}
