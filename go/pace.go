package pinion

// When more callers arrive than the store can serve, the first in line has little time left. It
// gives way to newer callers, or all calls would end just after their deadlines.

import (
	"sync"
	"time"
)

// A pace measures how long callers keep their places at a gate while others wait. That is the time
// of a lap, in which as many callers pass as there are places.
type pace struct {
	mu              sync.Mutex
	waiters, passed int
	lapStart        time.Duration
	// The last two laps. One slow lap is a stall, after which the line moves quickly again.
	laps           [2]time.Duration
	newestDeadline time.Duration
}

func (p *pace) join(now, deadline time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiters == 0 {
		p.passed = 0
		p.lapStart = now
		p.laps = [2]time.Duration{}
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
func (p *pace) pass(now, deadline time.Duration, places int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	took := clamp(p.laps[0], 0, p.laps[1])
	if deadline-now < clamp((p.newestDeadline-now)/2, 0, took*3/2) {
		return false
	}
	p.passed++
	if p.passed >= places {
		p.laps = [2]time.Duration{p.laps[1], now - p.lapStart}
		p.passed = 0
		p.lapStart = now
	}
	return true
}
