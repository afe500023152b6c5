package pinion

// A client's half of load shedding: the pause that an overloaded store asks for.
//
// During a pause the client has no more work in flight than it had at the refusal, and the place of
// each refused call stays empty. So admitted work still makes room for new work, and the store
// stays busy without refusing more. After the pause the bound doubles step by step, or the client
// would flood the store until the next refusal. Work is a transaction or an atomic write.

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	// A store gives a call with a header at most this time.
	headerTimeoutMax = time.Minute
	// After a pause, its bound rises in so many steps within the pause's length, and then ends.
	pauseSteps = 8
	// Work may be held back for one part in so many of its timeout.
	heldPart = 4
)

// pauses counts a client's work in flight, and holds new work back during a pause.
type pauses struct {
	inFlight atomic.Int64
	// It is nil while there is no bound. Only the holder of the mutex stores a pause.
	running atomic.Pointer[pause]
	// The link for new calls.
	current *atomic.Pointer[link]
	mu      sync.Mutex
}

// A pause does not change. A new one replaces it.
type pause struct {
	// The link and the refusal that have started it. The refusal has its length.
	link    *link
	refusal *Error
	bound   int64
	end     time.Duration
	// A move to another store closes this.
	moved chan struct{}
}

// boundAt returns the bound at a time, and when it rises. That is 0 if the bound is gone.
func (p *pause) boundAt(now time.Duration) (bound int64, risesAt time.Duration) {
	if now < p.end {
		return p.bound, p.end
	}
	stepTime := longer(p.refusal.retryAfter/pauseSteps, 1)
	if step := (now - p.end) / stepTime; step < pauseSteps {
		return (p.bound + 1) << step, p.end + (step+1)*stepTime
	}
	return 0, 0
}

// A place is the work of one budget, while it counts as in flight. The zero value is none.
type place struct {
	pauses *pauses
	// A store that refuses the latest try for overload asks for at least this pause.
	pauseMin time.Duration
	// The work has lowered the bound already.
	isRefused bool
}

// enterWork waits for a slot with enter, and then until no pause holds the work back. It has no
// slot during that wait. Unless it fails, the caller must leave the budget.
func (a *admission) enterWork(b *budget, enter func() *Error) *Error {
	for {
		if err := enter(); err != nil {
			return err
		}
		holding, risesAt := a.pauses.tryEnter(b)
		if holding == nil {
			return nil
		}
		b.leave()
		if err := a.awaitRise(holding, risesAt, b); err != nil {
			return err
		}
	}
}

// awaitRise fails unless the bound rises early in the work's time. Work that is sent late would
// only be refused.
func (a *admission) awaitRise(p *pause, risesAt time.Duration, b *budget) *Error {
	latest := b.began() + b.timeout/heldPart
	timer := time.NewTimer(clamp(risesAt, 0, latest) - rpc.Now())
	defer timer.Stop()
	select {
	case <-p.moved:
		return nil
	case <-timer.C:
		if risesAt <= latest {
			return nil
		}
	case <-b.ctx.Done():
		if b.ctx.Err() == context.Canceled {
			return errCanceledInQueue
		}
	case <-a.closed:
		return errClientClosed
	}
	return p.refusal
}

// tryEnter gives the budget a place, or returns the pause that holds it back, and when its bound
// rises.
func (p *pauses) tryEnter(b *budget) (*pause, time.Duration) {
	count := p.inFlight.Add(1)
	if running := p.running.Load(); running != nil {
		bound, risesAt := running.boundAt(rpc.Now())
		if risesAt == 0 {
			p.running.CompareAndSwap(running, nil)
		} else if count > bound && p.current.Load().isUsable() {
			// Only new work makes the client replace a lost link. An outer transaction waits for
			// inner work.
			p.inFlight.Add(-1)
			if depthIn(b.ctx)+functionsOnStack() == 0 {
				return running, risesAt
			}
			p.inFlight.Add(1)
		}
	}
	b.place = place{pauses: p}
	return nil, 0
}

func (p *pauses) noteRefusal(l *link, refusal *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !l.hasStoreOf(p.current.Load()) {
		return
	}
	now, bound := rpc.Now(), p.inFlight.Load()
	moved := make(chan struct{})
	if running := p.running.Load(); running != nil {
		moved = running.moved
		if present, risesAt := running.boundAt(now); risesAt != 0 {
			bound = clamp(bound, 0, present)
		}
	}
	p.running.Store(&pause{l, refusal, clamp(bound-1, 0, bound), now + refusal.retryAfter, moved})
}

// noteLateWork lowers the bound during a pause. The work's refusal was probably on its way.
func (p *pauses) noteLateWork() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if running := p.running.Load(); running != nil && running.bound > 0 && rpc.Now() < running.end {
		lowered := *running
		lowered.bound--
		p.running.Store(&lowered)
	}
}

// noteMove ends the pause of any other store than that of the new current link.
func (p *pauses) noteMove(l *link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if running := p.running.Load(); running != nil && !running.link.hasStoreOf(l) {
		p.running.Store(nil)
		close(running.moved)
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
	if !p.isRefused {
		p.isRefused = true
		p.pauses.noteRefusal(l, err.because(err.cause))
	}
}

// leave ends the work of a budget. It may be repeated.
func (p *place) leave(b *budget) {
	if p.pauses == nil {
		return
	}
	if p.pauses.running.Load() != nil && !p.isRefused && b.left() <= answerTime(b.timeout) {
		p.pauses.noteLateWork()
	}
	p.pauses.inFlight.Add(-1)
	p.pauses = nil
}
