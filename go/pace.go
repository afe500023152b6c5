package pinion

// When more callers arrive than the store can serve, the first in the queue has little time left.
// It gives way to newer callers, or all calls would end just after their deadlines.

import (
	"sync"
	"time"
)

const (
	// A slow lap fades in about this time. Under a quota most laps are quick, but few calls are.
	lapMemory = time.Second
	// A waiter needs the time of so many laps, because those of a busy store vary widely.
	lapsNeeded = 4
)

// A pace measures how long callers keep their slots at a gate while others wait. That is the time
// of a lap, in which as many callers pass as there are slots.
type pace struct {
	mu              sync.Mutex
	waiters, passed int
	lapStart        time.Duration
	// The two longest recent laps. After one slow lap, the queue may move quickly again.
	longest, took  time.Duration
	newestDeadline time.Duration
}

func (p *pace) join(now, deadline time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiters == 0 {
		p.passed = 0
		p.lapStart = now
		p.longest, p.took = 0, 0
	}
	p.waiters++
	p.newestDeadline = deadline
}

func (p *pace) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters--
}

// pass reports whether a waiter whose turn has come should take it. In a burst the newest waiter
// has no more time than the first, so all pass.
func (p *pace) pass(now, deadline time.Duration, slots int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if deadline-now < clamp((p.newestDeadline-now)/2, 0, lapsNeeded*p.took) {
		return false
	}
	p.passed++
	if p.passed >= slots {
		lap := now - p.lapStart
		p.took = longer(clamp(lap, 0, p.longest), faded(p.took, lap))
		p.longest = longer(lap, faded(p.longest, lap))
		p.passed = 0
		p.lapStart = now
	}
	return true
}

func faded(lap, after time.Duration) time.Duration {
	return time.Duration(float64(lap) * (1 - float64(after)/float64(lapMemory)))
}

func longer(a, b time.Duration) time.Duration { return clamp(a, b, durationMax) }
