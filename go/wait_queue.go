package pinion

// A client's part of the wait queues of locks. One goroutine asks the stores for all waiters of a
// lock. It names only the earliest ones, so the cost of a call does not grow with the crowd.

import (
	"context"
	"sort"
	"sync"
	"time"

	"pinion.invalid/pinion/internal/generated"
)

const (
	// The store's limits.
	queueNamedMax  = 16
	queueWaitMsMax = 750
	// The wait of a call that needs its answer at once. With 0 the call would be a try.
	queueWaitMsMin = 1
	// The time for a call that waits. Each try gets a quarter, and then goes to the next store.
	queueCallTime = 6 * time.Second
	// Calls that wait at most. Further queues pause between their calls.
	queueWaitingCallsMax = 128
)

// waitQueues has the locks for which a client has waiters.
type waitQueues struct {
	client *Client

	// The mutex also guards the queues and their tickets.
	mu           sync.Mutex
	byName       map[string]*waitQueue
	waitingCalls int
}

type waitQueue struct {
	// In the order of their leases.
	tickets []*ticket
	// Ends the current wait, because the earliest waiters are others than those of the last call.
	change context.CancelFunc
}

// A waiterStatus says whether a waiter is first, or why a call could not tell.
type waiterStatus struct {
	isFirst bool
	err     *Error
}

// A ticket is a lease's position in a queue.
type ticket struct {
	queues *waitQueues
	queue  *waitQueue
	lease  uint64
	// Gets a value whenever the status is told.
	news   chan struct{}
	status waiterStatus
	isTold bool
}

// enter lets a lease wait in the queue until its ticket leaves.
func (qs *waitQueues) enter(name string, lease LeaseID) *ticket {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byName[name]
	if q == nil {
		q = &waitQueue{change: func() {}}
		qs.byName[name] = q
		go qs.run(name, q)
	}
	t := &ticket{queues: qs, queue: q, lease: uint64(lease), news: make(chan struct{}, 1)}
	index := q.changeAt(t.lease)
	q.tickets = append(q.tickets, nil)
	copy(q.tickets[index+1:], q.tickets[index:])
	q.tickets[index] = t
	t.isTold = index > 0
	return t
}

func (t *ticket) leave() {
	t.queues.mu.Lock()
	defer t.queues.mu.Unlock()
	index := t.queue.changeAt(t.lease)
	t.queue.tickets = append(t.queue.tickets[:index], t.queue.tickets[index+1:]...)
}

func (q *waitQueue) find(lease uint64) int {
	return sort.Search(len(q.tickets), func(i int) bool { return q.tickets[i].lease >= lease })
}

func (q *waitQueue) changeAt(lease uint64) int {
	index := q.find(lease)
	if index < queueNamedMax {
		q.change()
	}
	return index
}

// tell gives a waiter its status, unless it has left.
func (q *waitQueue) tell(lease uint64, status waiterStatus) {
	if index := q.find(lease); index < len(q.tickets) && q.tickets[index].lease == lease {
		t := q.tickets[index]
		t.status, t.isTold = status, true
		select {
		case t.news <- struct{}{}:
		default:
		}
	}
}

// await waits for a time to be first, and in any case for one answer.
func (t *ticket) await(ctx context.Context, patience time.Duration) (isFirst bool, err *Error) {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for isLate := false; ; {
		t.queues.mu.Lock()
		status, isTold := t.status, t.isTold
		t.queues.mu.Unlock()
		if status.isFirst || status.err != nil && !status.err.isTransient() || isTold && isLate {
			return status.isFirst, status.err
		}
		select {
		case <-t.news:
		case <-timer.C:
			isLate = true
		case <-ctx.Done():
			return false, ended(ctx.Err(), "during the wait for a lock")
		case <-t.queues.client.ctx.Done():
			return false, errClientClosed
		}
	}
}

// run asks for the statuses of a queue's waiters until none is left.
func (qs *waitQueues) run(name string, q *waitQueue) {
	var before []uint64
	for mayWait := false; ; {
		unchanged, change := context.WithCancel(qs.client.ctx)
		request := qs.nextRequest(name, q, before, change)
		if request == nil {
			change()
			return
		}
		// A call with news neither waits nor is given up, so constant changes starve nobody.
		isSame := len(request.Leaving) == 0 && len(request.Waiting) == len(before)
		before = request.Waiting
		var statuses []waiterStatus
		if mayWait && isSame {
			statuses = qs.askAndWait(unchanged, request)
		} else {
			b := budgetWithin(qs.client.ctx, qs.client.timeout)
			statuses = qs.ask(&b, nil, request)
		}
		if mayWait = statuses != nil && qs.tell(q, before, statuses); !mayWait && len(before) > 0 {
			sleep(unchanged, queueWaitMsMax*time.Millisecond)
		}
		change()
	}
}

// nextRequest returns nil, and removes the queue, if there is nothing left to say about it.
func (qs *waitQueues) nextRequest(
	name string, q *waitQueue, before []uint64, change context.CancelFunc,
) *generated.TxnLineRequest {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if len(q.tickets) == 0 && len(before) == 0 || qs.client.ctx.Err() != nil {
		delete(qs.byName, name)
		return nil
	}
	q.change = change
	request := &generated.TxnLineRequest{Key: name, WaitMs: queueWaitMsMin}
	for _, t := range q.tickets[:clamp(len(q.tickets), 0, queueNamedMax)] {
		request.Waiting = append(request.Waiting, t.lease)
	}
	for _, lease := range before {
		if !contains(request.Waiting, lease) {
			request.Leaving = append(request.Leaving, lease)
			// Earlier waiters may have displaced the first one, and no further answer names it.
			q.tell(lease, waiterStatus{})
		}
	}
	return request
}

// askAndWait lets the store hold its answer until a waiter is first. It returns nil after a change.
func (qs *waitQueues) askAndWait(
	unchanged context.Context, request *generated.TxnLineRequest,
) []waiterStatus {
	count := func(calls int) {
		qs.mu.Lock()
		defer qs.mu.Unlock()
		qs.waitingCalls += calls
	}
	count(1)
	defer count(-1)
	request.WaitMs = queueWaitMsMax
	b := budgetWithin(unchanged, queueCallTime)
	if statuses := qs.ask(&b, nil, request); unchanged.Err() == nil {
		return statuses
	}
	return nil
}

// tell gives the waiters their statuses, and reports whether the next call may wait.
func (qs *waitQueues) tell(q *waitQueue, leases []uint64, statuses []waiterStatus) (mayWait bool) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	mayWait = qs.waitingCalls < queueWaitingCallsMax
	for i, lease := range leases {
		mayWait = mayWait && statuses[i] == waiterStatus{}
		q.tell(lease, statuses[i])
	}
	return mayWait
}

// ask returns a status for each of the request's waiters.
func (qs *waitQueues) ask(b *budget, g gate, request *generated.TxnLineRequest) []waiterStatus {
	leases, _, err := qs.client.askLeases(b, g, &generated.TxnLeaseRequest{Line: request})
	if err == nil && len(leases) > 0 {
		err = wrongCount(len(leases), len(request.Waiting), reads)
	}
	statuses := make([]waiterStatus, len(request.Waiting))
	for i := range statuses {
		switch {
		case err != nil:
			statuses[i].err = err
		case len(leases) == 0:
			// If the stores keep no queue, the earliest waiter of each client tries.
			statuses[i].isFirst = i == 0
		default:
			_, statuses[i].err = infoOf(&leases[i])
			statuses[i].isFirst = leases[i].Alive.First
		}
	}
	return statuses
}
