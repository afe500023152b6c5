package pinion

// A slow keep-alive is sent again on a spare link. That link goes to another store if one serves,
// and it carries none of the client's uploads.

import (
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const spareIdleTimeMax = 30 * time.Second

// The mutex of the stores guards their spare.
type spare struct {
	link   *link
	usedAt time.Duration
	// The current link's socket when the spare was chosen.
	besides string
	// Closed when the race for a link has ended. It is nil if there is no race.
	opened chan struct{}
}

func (s *spare) retire() {
	if s.link != nil {
		s.link.isRetired.Store(true)
	}
}

func (s *spare) retireIfIdle() {
	if rpc.Now()-s.usedAt > spareIdleTimeMax {
		s.retire()
	}
}

// spareLink returns the spare link, and opens one if necessary. The caller needs it within the
// patience, but can still use it later.
func (s *stores) spareLink(b *budget, patience time.Duration) (*link, *Error) {
	l, opened := s.joinSpare(patience)
	if l != nil {
		return l, nil
	}
	select {
	case <-opened:
	case <-s.alarms.of(b):
	case <-b.ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if l = s.spare.link; l == nil || !l.isUsable() {
		return nil, errNoSpare
	}
	return l, nil
}

var errNoSpare = newError(ErrUnavailable, "no store serves on a second connection")

// joinSpare returns a usable link, or else a channel that is closed when the race for one ends.
func (s *stores) joinSpare(patience time.Duration) (*link, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spare.usedAt = rpc.Now()
	current := s.current.Load()
	if l := s.spare.link; l != nil && l.isUsable() {
		if l.socket != current.socket || s.spare.besides == current.socket {
			return l, nil
		}
		// The client has moved to the spare's store.
		s.spare.retire()
	}
	if s.spare.opened == nil {
		s.spare.opened = make(chan struct{})
		s.spare.besides = current.socket
		r := s.raceAfter(current, patience)
		r.probes = true
		go s.openSpare(r, current.cluster)
	}
	return nil, s.spare.opened
}

func (s *stores) openSpare(r *race, of *cluster) {
	l, _ := r.run(s.ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.spare.opened)
	s.spare.opened = nil
	switch {
	case l == nil:
	case s.ctx.Err() != nil || of.isLeft.Load():
		l.close()
	default:
		s.add(l)
		s.spare.link = l
		go s.supervise(l)
	}
}

// retireSpare makes the next slow keep-alive open another link. Those in flight still count.
func (s *stores) retireSpare() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.spare.retire()
}
