package pinion

// A client's part of the lines for locks. One goroutine asks the stores for all waiters of a lock.
// It names only the earliest ones, so the cost of a call does not grow with the crowd.

import (
	"context"
	"sort"
	"sync"
	"time"

	"pinion.invalid/pinion/internal/generated"
)

const (
	// The store's limits.
	lineNamedMax  = 16
	lineWaitMsMax = 750
	// The wait of a call that needs its answer at once. With 0 the call would be a try.
	lineWaitMsMin = 1
	// The time for a call that waits. Each try gets a quarter, and then goes to the next store.
	lineCallTime = 6 * time.Second
	// Calls that wait at most. Further lines pause between their calls.
	lineWaitingCallsMax = 128
)

// lines has the locks for which a client has waiters.
type lines struct {
	client *Client

	// The mutex also guards the lines and their tickets.
	mu           sync.Mutex
	byName       map[string]*line
	waitingCalls int
}

type line struct {
	// In the order of their leases.
	tickets []*ticket
	// Ends the current wait, because the earliest waiters are others than those of the last call.
	change context.CancelFunc
}

// A turn says whether a waiter is first, or why a call could not tell.
type turn struct {
	isFirst bool
	err     *Error
}

// A ticket is a lease's position in a line.
type ticket struct {
	lines *lines
	line  *line
	lease uint64
	// Gets a value whenever the turn is told.
	news   chan struct{}
	turn   turn
	isTold bool
}

// enter lets a lease stand in line until its ticket leaves.
func (ls *lines) enter(name string, lease LeaseID) *ticket {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.byName[name]
	if l == nil {
		l = &line{change: func() {}}
		ls.byName[name] = l
		go ls.run(name, l)
	}
	t := &ticket{lines: ls, line: l, lease: uint64(lease), news: make(chan struct{}, 1)}
	index := l.changeAt(t.lease)
	l.tickets = append(l.tickets, nil)
	copy(l.tickets[index+1:], l.tickets[index:])
	l.tickets[index] = t
	t.isTold = index > 0
	return t
}

func (t *ticket) leave() {
	t.lines.mu.Lock()
	defer t.lines.mu.Unlock()
	index := t.line.changeAt(t.lease)
	t.line.tickets = append(t.line.tickets[:index], t.line.tickets[index+1:]...)
}

func (l *line) find(lease uint64) int {
	return sort.Search(len(l.tickets), func(i int) bool { return l.tickets[i].lease >= lease })
}

func (l *line) changeAt(lease uint64) int {
	index := l.find(lease)
	if index < lineNamedMax {
		l.change()
	}
	return index
}

// await waits for a time to be first, and in any case for one answer.
func (t *ticket) await(ctx context.Context, patience time.Duration) (isFirst bool, err *Error) {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for isLate := false; ; {
		t.lines.mu.Lock()
		turn, isTold := t.turn, t.isTold
		t.lines.mu.Unlock()
		if turn.isFirst || turn.err != nil && !turn.err.isTransient() || isTold && isLate {
			return turn.isFirst, turn.err
		}
		select {
		case <-t.news:
		case <-timer.C:
			isLate = true
		case <-ctx.Done():
			return false, ended(ctx.Err(), "during the wait for a lock")
		case <-t.lines.client.ctx.Done():
			return false, errClientClosed
		}
	}
}

// run asks for the turns of a line's waiters until none is left.
func (ls *lines) run(name string, l *line) {
	var before []uint64
	for mayWait := false; ; {
		unchanged, change := context.WithCancel(ls.client.ctx)
		request := ls.nextRequest(name, l, before, change)
		if request == nil {
			change()
			return
		}
		// A call with news neither waits nor is given up, so constant changes starve nobody.
		isSame := len(request.Leaving) == 0 && len(request.Waiting) == len(before)
		before = request.Waiting
		var turns []turn
		if mayWait && isSame {
			turns = ls.askAndWait(unchanged, request)
		} else {
			b := budgetWithin(ls.client.ctx, ls.client.timeout)
			turns = ls.ask(&b, nil, request)
		}
		if mayWait = turns != nil && ls.tell(l, before, turns); !mayWait && len(before) > 0 {
			sleep(unchanged, lineWaitMsMax*time.Millisecond)
		}
		change()
	}
}

// nextRequest returns nil, and removes the line, if there is nothing left to say about it.
func (ls *lines) nextRequest(
	name string, l *line, before []uint64, change context.CancelFunc,
) *generated.TxnLineRequest {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if len(l.tickets) == 0 && len(before) == 0 || ls.client.ctx.Err() != nil {
		delete(ls.byName, name)
		return nil
	}
	l.change = change
	request := &generated.TxnLineRequest{Key: name, WaitMs: lineWaitMsMin}
	for _, t := range l.tickets[:clamp(len(l.tickets), 0, lineNamedMax)] {
		request.Waiting = append(request.Waiting, t.lease)
	}
	for _, lease := range before {
		if !contains(request.Waiting, lease) {
			request.Leaving = append(request.Leaving, lease)
		}
	}
	return request
}

// askAndWait lets the store hold its answer until a waiter is first. It returns nil after a change.
func (ls *lines) askAndWait(unchanged context.Context, request *generated.TxnLineRequest) []turn {
	count := func(calls int) {
		ls.mu.Lock()
		defer ls.mu.Unlock()
		ls.waitingCalls += calls
	}
	count(1)
	defer count(-1)
	request.WaitMs = lineWaitMsMax
	b := budgetWithin(unchanged, lineCallTime)
	if turns := ls.ask(&b, nil, request); unchanged.Err() == nil {
		return turns
	}
	return nil
}

// tell gives the waiters their turns, and reports whether the next call may wait.
func (ls *lines) tell(l *line, leases []uint64, turns []turn) (mayWait bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	mayWait = ls.waitingCalls < lineWaitingCallsMax
	for i, lease := range leases {
		mayWait = mayWait && turns[i] == turn{}
		if index := l.find(lease); index < len(l.tickets) && l.tickets[index].lease == lease {
			t := l.tickets[index]
			t.turn, t.isTold = turns[i], true
			select {
			case t.news <- struct{}{}:
			default:
			}
		}
	}
	return mayWait
}

// ask returns a turn for each of the request's waiters.
func (ls *lines) ask(b *budget, g gate, request *generated.TxnLineRequest) []turn {
	leases, _, err := ls.client.askLeases(b, g, &generated.TxnLeaseRequest{Line: request})
	if err == nil && len(leases) > 0 {
		err = wrongCount(len(leases), len(request.Waiting), reads)
	}
	turns := make([]turn, len(request.Waiting))
	for i := range turns {
		switch {
		case err != nil:
			turns[i].err = err
		case len(leases) == 0:
			// If the stores keep no line, the earliest waiter of each client tries.
			turns[i].isFirst = i == 0
		default:
			_, turns[i].err = infoOf(&leases[i])
			turns[i].isFirst = leases[i].Alive.First
		}
	}
	return turns
}
