package pinion

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	// While every store refuses the client's calls, it opens a connection about this often.
	restMax = time.Second
	// A client that is back at an endpoint that has answered notLeader stays at least this long.
	stayMin = 500 * time.Millisecond
	// After a link has lasted so long, the earlier answers of notLeader are forgotten.
	settledTime = 5 * time.Second
)

// stores uses one store until it fails, or until a preferred one serves.
type stores struct {
	dialer  dialer
	alarms  *alarms
	limit   *recentLimit
	pauses  *pauses
	notices *notices
	// Ends when the client is closed.
	ctx context.Context
	// The link for new calls. It stays here after it has failed, until there is another one.
	current atomic.Pointer[link]
	// The cluster of the current link.
	cluster atomic.Pointer[cluster]
	origins origins
	leaves  timeoutLeaves

	mu         sync.Mutex
	order      order
	membership membership
	failback   failback
	discovery  discovery
	spare      spare
	attempt    *attempt
	// The pause after a failed attempt.
	pause time.Duration
	// A link that has served no call is replaced only so long after it was opened.
	rest time.Duration
	// The sockets that the client has left after notLeader since it was last settled.
	refusers []string
	// Why the latest attempt has failed, or nil.
	failure *Error
	links   map[*link]struct{}
}

// An attempt tries each endpoint once. Concurrent callers share it.
type attempt struct {
	done chan struct{}
	err  *Error
}

// link returns a usable connection.
func (s *stores) link(b *budget) (*link, *Error) {
	for {
		if l := s.current.Load(); l != nil && l.isUsable() {
			return l, nil
		}
		if s.ctx.Err() != nil {
			return nil, errClientClosed
		}
		if b.ctx.Err() != nil || b.left() <= 0 {
			return nil, s.unreachable(b)
		}
		attempt := s.join(b.left())
		select {
		case <-attempt.done:
			if attempt.err != nil && !attempt.err.Retryable {
				return nil, attempt.err
			}
		case <-s.alarms.of(b):
		case <-b.ctx.Done():
		case <-s.ctx.Done():
		}
	}
}

func (s *stores) unreachable(b *budget) *Error {
	if err := b.ctx.Err(); err == context.Canceled {
		return ended(err, "before it was sent")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure != nil {
		return s.membership.atDeadline(s.failure)
	}
	if l := s.current.Load(); l != nil {
		if fault := l.fault.Load(); fault.isAny(ErrUnavailable) && fault.Kind == "notLeader" {
			return fault.because(context.DeadlineExceeded)
		}
	}
	return ended(context.DeadlineExceeded, "before a store was reached")
}

// join returns the attempt that is under way, or begins one.
func (s *stores) join(left time.Duration) *attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.attempt != nil {
		return s.attempt
	}
	a := &attempt{done: make(chan struct{})}
	old := s.current.Load()
	if old != nil && old.isUsable() {
		close(a.done)
		return a
	}
	s.attempt = a
	pause := s.pause
	if old != nil && !old.hasServed.Load() {
		pause = longer(pause, old.openedAt+s.rest-rpc.Now())
	}
	s.membership.hasOwnAnswered = old != nil && s.failure == nil && isNotLeader(old.fault.Load())
	r := s.raceAfter(old, left)
	r.onFailure = s.noteFailure
	r.repeatsGiven = true
	// A store that is cut off would win against the learned ones, if it were not tried last.
	r.shunsFailed = old != nil && s.failure == nil && !isEndOfConnection(old.fault.Load())
	go s.connect(a, r, pause)
	return a
}

// newRace needs the mutex.
func (s *stores) newRace(lists ...candidates) *race {
	return &race{
		dialer: &s.dialer, order: s.order, lists: lists, wanted: s.membership.wanted,
		headStart: s.dialer.failover / headStartShare,
	}
}

// raceAfter returns a race that tries a link's endpoint last. The link may be nil. It needs the
// mutex.
func (s *stores) raceAfter(l *link, left time.Duration) *race {
	if l == nil {
		l = &link{}
	}
	r := s.newRace(s.order.after(l.endpoint, l.storeID)...)
	r.failed = l.socket
	// Even the last address gets more than half of the caller's time.
	r.headStart = clamp(left/time.Duration(2*len(s.order.given)+1), 0, r.headStart)
	return r
}

func (s *stores) connect(a *attempt, r *race, pause time.Duration) {
	began := rpc.Now()
	sleep(s.ctx, jitter(pause))
	l, failures := r.run(s.ctx)
	if l == nil {
		if other := s.raceToFollow(failures, rpc.Now()-began); other != nil {
			l, failures = other.run(s.ctx)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer close(a.done)
	s.attempt = nil
	switch {
	case s.ctx.Err() != nil:
		a.err = errClientClosed
		if l != nil {
			l.close()
		}
	case l == nil:
		a.err = s.membership.explain(failures)
		s.failure, s.pause = a.err, clamp(2*s.pause, pauseMin, pauseMax)
	default:
		s.failure, s.pause = nil, 0
		s.failOver(l)
	}
}

// noteFailure gives a reason to the callers whose time ends before the first attempt does.
func (s *stores) noteFailure(each failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.membership.noteFailure(each)
	if s.failure == nil && !each.isLearned {
		s.failure = each.err
	}
}

// failOver makes a link the current one, in place of none or of one that has failed. It needs the
// mutex.
func (s *stores) failOver(l *link) {
	old := s.current.Load()
	if old == nil || old.hasServed.Load() {
		s.rest = 0
	} else {
		s.rest = clamp(2*s.rest, pauseMin, restMax)
	}
	s.paceLeaving(old, l)
	s.failback.noteFailover(old)
	if s.membership.wanted.check(l) != nil {
		s.follow(l)
	} else if old != nil {
		s.notices.send(NoticeFailover, l.address, "the client has failed over from %v to %v: %s",
			old.endpoint, l.endpoint, reasonOf(old.fault.Load()))
	}
	s.use(l)
}

// paceLeaving lets one round over the endpoints be prompt after notLeader, and slows later ones.
// Meanwhile a store that is cut off serves the calls that it can. It needs the mutex.
func (s *stores) paceLeaving(old, l *link) {
	if old == nil {
		return
	}
	now := rpc.Now()
	if now-old.openedAt > settledTime {
		s.refusers = nil
	}
	if isNotLeader(old.fault.Load()) && !contains(s.refusers, old.socket) {
		s.refusers = append(s.refusers, old.socket)
	}
	if contains(s.refusers, l.socket) {
		l.stayUntil = now + stayMin
	}
}

// mayReplace reports whether a new link may take the place of one that was usable when the search
// for it began. Otherwise it closes the new link. It needs the mutex.
func (s *stores) mayReplace(old, l *link) bool {
	isCurrent := s.current.Load() == old && old.isUsable()
	if s.ctx.Err() != nil || !isCurrent || s.membership.wanted.check(l) != nil {
		l.close()
		return false
	}
	return true
}

// use sends new calls to a link. The earlier one keeps its calls and transactions. It needs the
// mutex.
func (s *stores) use(l *link) {
	s.enter(l)
	s.add(l)
	if old := s.current.Swap(l); old != nil {
		old.isRetired.Store(true)
	}
	s.pauses.noteMove(l)
	go s.supervise(l)
	if s.discovery.isOn {
		go s.discover(l)
	}
}

// add needs the mutex. The link must be supervised next.
func (s *stores) add(l *link) {
	l.cluster = s.cluster.Load()
	l.origins = &s.origins
	l.leaves = &s.leaves
	l.openedAt = rpc.Now()
	l.isUsed.Store(true)
	s.links[l] = struct{}{}
}

func (s *stores) remove(l *link) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.links, l)
}

// close ends all connections. The context must have ended.
func (s *stores) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l := range s.links {
		l.close()
	}
}
