package pinion

// The holders of all slots at a gate may wait for a lost range, for a lock, or for their program.
// The gate is then stalled: callers wait, and none has passed for a while. Its holders are set
// aside: they go on, but no longer count.
//
// An overloaded store still answers some calls, so it stalls no gate. The bound holds then.

import (
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	// Ticks are counted, so that a pause of this process is no stall.
	stallTick = 20 * time.Millisecond
	// How long a gate must stand still.
	stallPatience = 250 * time.Millisecond
	// The same for polls, retries and large writes, which usually wait longer.
	longStallPatience = 2 * time.Second

	generationShift = 32
)

// A stall finds out when a gate is stalled, and sets its holders aside.
type stall struct {
	gate     gate
	patience time.Duration
	limit    *recentLimit
	// Prepares for the next holders while the gate is still stalled, and reports whether it has.
	addCapacity func(isStalled func() bool) bool

	// The generation, and below it the number of its holders. Earlier generations are set aside.
	holders    atomic.Uint64
	asideCount atomic.Int64
	// Since the last tick, a waiter has passed, or a holder that was set aside has ended in time.
	hasPassed, hasAsideEnded atomic.Bool

	mu        sync.Mutex
	waiters   int
	isWatched bool
}

// A permit is a caller's slot at a gate. The zero value is none.
type permit struct {
	stall      *stall
	generation uint64
}

// take counts a caller that has entered the gate.
func (s *stall) take() permit { return permit{s, s.holders.Add(1) >> generationShift} }

func (p *permit) isAside() bool {
	return p.stall != nil && p.stall.holders.Load()>>generationShift != p.generation
}

// leave ends the stay of a caller with this deadline. It may be repeated.
func (p *permit) leave(deadline time.Duration) {
	s := p.stall
	if s == nil {
		return
	}
	p.stall = nil
	for {
		holders := s.holders.Load()
		if holders>>generationShift != p.generation {
			break
		}
		if s.holders.CompareAndSwap(holders, holders-1) {
			s.gate.leave()
			return
		}
	}
	s.asideCount.Add(-1)
	if deadline-rpc.Now() > stallPatience {
		s.hasAsideEnded.Store(true)
	}
}

// join counts a waiter until its call of part.
func (s *stall) join() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters++
	if !s.isWatched {
		s.isWatched = true
		go s.watch()
	}
}

func (s *stall) part() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters--
}

// staysWatched reports whether callers still wait. Otherwise the next one starts another watch.
func (s *stall) staysWatched() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isWatched = s.waiters > 0
	return s.isWatched
}

// watch runs while callers wait. As long as the holders that were set aside stay stuck, the next
// ones get only a tick, so that a long queue of stuck calls passes quickly.
func (s *stall) watch() {
	var still time.Duration
	for time.Sleep(stallTick); s.staysWatched(); time.Sleep(stallTick) {
		hasPassed := s.hasPassed.Swap(false)
		if s.hasAsideEnded.Swap(false) || hasPassed && s.asideCount.Load() == 0 {
			still = 0
			continue
		}
		still += stallTick
		if hasPassed || !s.isStalled(still) {
			continue
		}
		if s.addCapacity(func() bool { return s.isStalled(still) }) {
			s.setAside()
		} else {
			still = 0
		}
	}
}

// isStalled judges a gate that has stood still for so long at the last tick. More calls would not
// get past the user's limit either, so that has the time to show itself by a refusal.
func (s *stall) isStalled(still time.Duration) bool {
	if s.limit.isRecent() || s.limit.isSet.Load() && still < limitRecentFor {
		return false
	}
	return still >= s.patience && !s.hasPassed.Load() && !s.hasAsideEnded.Load()
}

func (s *stall) setAside() {
	next := s.holders.Load()>>generationShift + 1
	count := uint32(s.holders.Swap(next << generationShift))
	s.asideCount.Add(int64(count))
	for ; count > 0; count-- {
		s.gate.leave()
	}
}
