package pinion

// While a client is in use, it returns to the first endpoint of its order that serves. So clients
// stay spread after a rolling restart.

import (
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	returnPeriodMin = 5 * time.Second
	returnPeriodMax = time.Minute
	// The period doubles if the client must leave an endpoint so soon after its return.
	shortStayMax = time.Minute
)

// failback is the schedule of the background work. The mutex of the stores guards it.
type failback struct {
	isRunning bool
	// These times are values of rpc.Now.
	returnDue    time.Duration
	returnPeriod time.Duration
	returnedAt   time.Duration
	// The socket to which the client has returned, until it leaves again.
	returnedTo string
	// A preferred endpoint that leads to the store of the current link, or the zero value.
	alias endpoint
}

// noteFailover takes the link that has failed, or nil for the first connection.
func (u *failback) noteFailover(failed *link) {
	now := rpc.Now()
	if failed != nil && failed.socket == u.returnedTo {
		if now-u.returnedAt < shortStayMax {
			u.returnPeriod = clamp(2*u.returnPeriod, 0, returnPeriodMax)
		} else {
			u.returnPeriod = returnPeriodMin
		}
	}
	u.returnedTo = ""
	u.alias = endpoint{}
	u.returnDue = now + about(u.returnPeriod)
}

// about varies a period by a quarter, so that clients do not act in step.
func about(period time.Duration) time.Duration { return jitter(period) + period/4 }

// tend starts the background work that is due for a link.
func (s *stores) tend(l *link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spare.retireIfIdle()
	u := &s.failback
	if u.isRunning || s.current.Load() != l || !l.isUsable() {
		return
	}
	if rpc.Now() < u.returnDue || !l.isUsed.Swap(false) {
		return
	}
	u.isRunning = true
	go func() {
		s.returnFrom(l)
		s.mu.Lock()
		defer s.mu.Unlock()
		u.isRunning = false
	}()
}

// returnFrom moves to the first endpoint that serves, among those before the current link's.
func (s *stores) returnFrom(old *link) {
	u := &s.failback
	s.mu.Lock()
	used := old.endpoint
	if u.alias.socket != "" {
		used = u.alias
	}
	r := s.newRace(s.order.before(used, old.storeID))
	s.mu.Unlock()
	r.probes = true
	l, _ := r.run(s.ctx)

	s.mu.Lock()
	defer s.mu.Unlock()
	u.returnDue = rpc.Now() + about(u.returnPeriod)
	if l == nil || !s.mayReplace(old, l) {
		return
	}
	if l.hasStoreOf(old) {
		u.alias = l.endpoint
		l.close()
		return
	}
	u.alias = endpoint{}
	u.returnedTo = l.socket
	u.returnedAt = rpc.Now()
	s.notices.send(NoticeMove, l.address, "the client has moved from %v to %v, which it prefers",
		old.endpoint, l.endpoint)
	s.use(l)
}
