package pinion

import (
	"context"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// An address is tried alone for this share of the failover time: 0.25 s by default.
const headStartShare = 12

// stores uses one store until it fails, and then the next one of the list.
type stores struct {
	dialer dialer
	alarms *alarms
	// Ends when the client is closed.
	ctx     context.Context
	current atomic.Pointer[link]

	mu sync.Mutex
	// The next one to try is first.
	addresses []string
	attempt   *attempt
	pause     time.Duration
	// Why the latest attempt has failed, or nil.
	failure *Error
	links   map[*link]struct{}
}

// An attempt tries each address once. Concurrent callers share it.
type attempt struct {
	done chan struct{}
	err  *Error
}

func parseAddresses(given []string) ([]string, *Error) {
	if len(given) == 0 {
		return nil, invalid("a client needs the address of at least one store")
	}
	addresses := strings.Split(strings.Join(given, ","), ",")
	for i := range addresses {
		addresses[i] = strings.TrimSpace(addresses[i])
		host, port, _ := net.SplitHostPort(addresses[i])
		number, err := strconv.ParseUint(port, 10, 16)
		if err != nil || number == 0 || host == "" || strings.Contains(host, "/") {
			return nil, invalid("%q is not an address of the form HOST:PORT", addresses[i])
		}
	}
	return addresses, nil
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
	if s.failure == nil {
		return ended(context.DeadlineExceeded, "before a store was reached")
	}
	err := newError(ErrUnavailable, "cannot reach a store: %s", s.failure.message)
	return err.because(context.DeadlineExceeded)
}

// join returns the attempt that is under way, or begins one.
func (s *stores) join(left time.Duration) *attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.attempt != nil {
		return s.attempt
	}
	a := &attempt{done: make(chan struct{})}
	if l := s.current.Load(); l != nil && l.isUsable() {
		close(a.done)
		return a
	}
	s.attempt = a
	// Even the last address gets more than half of the caller's time.
	turn := left / time.Duration(2*len(s.addresses)+1)
	go s.connect(a, s.addresses, s.pause, clamp(turn, 0, s.dialer.failover/headStartShare))
	return a
}

func (s *stores) connect(a *attempt, addresses []string, pause, headStart time.Duration) {
	sleep(s.ctx, jitter(pause))
	open := func(ctx context.Context, address string) (*link, *Error) {
		l, err := s.dialer.open(ctx, address, headStart)
		if err != nil && ctx.Err() == nil {
			s.noteFirstFailure(err)
		}
		return l, err
	}
	won, l, failures := race(s.ctx, addresses, headStart, open)
	s.mu.Lock()
	defer s.mu.Unlock()
	defer close(a.done)
	s.attempt = nil
	switch {
	case s.ctx.Err() != nil:
		a.err = errClientClosed
		if l != nil {
			l.conn.Close(errClientClosed)
		}
	case l == nil:
		a.err = summary(failures, false)
		s.failure, s.pause = a.err, clamp(2*s.pause, pauseMin, pauseMax)
	default:
		s.addresses = append(append([]string{}, addresses[won+1:]...), addresses[:won+1]...)
		s.failure, s.pause = nil, 0
		s.links[l] = struct{}{}
		s.current.Store(l)
		go s.supervise(l)
	}
}

// noteFirstFailure gives a reason to the callers whose time ends before the first attempt does.
func (s *stores) noteFirstFailure(err *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil && s.attempt != nil {
		s.failure = err
	}
}

func (s *stores) supervise(l *link) {
	l.supervise(func() bool {
		second, _ := s.dialer.openEndpoint(s.ctx, l.address, l.endpoint)
		if second != nil {
			second.conn.Close(errClientClosed)
		}
		return second != nil
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.links, l)
}

// close ends all connections. The context must have ended.
func (s *stores) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l := range s.links {
		l.conn.Close(errClientClosed)
	}
}

// race opens the first of several addresses at which a store answers, as in RFC 8305. It tries the
// next address after each failure or head start, and returns the winner's index or all failures.
func race(
	ctx context.Context, addresses []string, headStart time.Duration,
	open func(context.Context, string) (*link, *Error),
) (int, *link, []*Error) {
	type outcome struct {
		index int
		link  *link
		err   *Error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	outcomes, over := make(chan outcome), make(chan struct{})
	defer close(over)
	try := func(index int) {
		l, err := open(ctx, addresses[index])
		select {
		case outcomes <- outcome{index, l, err}:
		case <-over:
			if l != nil {
				l.conn.Close(errClientClosed)
			}
		}
	}
	var failures []*Error
	for next := 0; len(failures) < len(addresses); next++ {
		var impatience <-chan time.Time
		if next < len(addresses) {
			go try(next)
			impatience = time.After(headStart)
		}
		select {
		case <-impatience:
		case tried := <-outcomes:
			if tried.link != nil {
				return tried.index, tried.link, nil
			}
			failures = append(failures, tried.err)
		}
	}
	return 0, nil, failures
}

// summary joins the failures of a race. It is not retryable if another race would not help. Among
// the addresses of one name, a failure of TLS matters more than an address without a store.
func summary(failures []*Error, isOneName bool) *Error {
	var messages []string
	seen, tlsFailures := map[string]bool{}, 0
	for _, failure := range failures {
		if failure.Is(ErrPermissionDenied) {
			return failure
		}
		if failure.Is(ErrTLS) {
			tlsFailures++
		}
		if !seen[failure.message] {
			seen[failure.message] = true
			messages = append(messages, failure.message)
		}
	}
	class := ErrUnavailable
	if tlsFailures == len(failures) || isOneName && tlsFailures > 0 {
		class = ErrTLS
	}
	return newError(class, "%s", strings.Join(messages, "; "))
}
