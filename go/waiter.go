package pinion

// Taking a lock. The first waiter in the queue watches the key, and puts it when it is absent. A
// waiter whose time is over makes a last try, which passes dead waiters.
//
// A waiter for a lock with a shared lease also queues with a new lease, and revokes that when its
// wait ends. So the age of the shared lease does not count, and each of its callers has a position.

import (
	"context"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/rpc"
)

const (
	lockPause    = 200 * time.Millisecond
	grantTimeMin = 500 * time.Millisecond
)

// A waiter makes one caller's attempts to take a lock.
type waiter struct {
	ctx    context.Context
	client *Client
	name   string
	value  []byte
	ttl    time.Duration
	// When the wait is over, as a value of rpc.Now.
	end time.Duration
	// The caller has said how long it waits, so the client need not have reached its cluster.
	hasEnd  bool
	watcher *Watcher
	// The cluster of the first lease, or nil.
	cluster *cluster
	// The id of the existing lease with which the key is put, and its handle; or nil.
	sharedID *LeaseID
	shared   *Lease
}

func newWaiter(ctx context.Context, c *Client, name string, value []byte, o *options) *waiter {
	w := &waiter{ctx: ctx, client: c, name: name, value: value, ttl: defaultLockTTL}
	w.end = rpc.Now() + durationMax
	_, w.hasEnd = ctx.Deadline()
	if o.has(ttlOption) {
		w.ttl = o.ttl
	}
	if o.has(waitOption) {
		w.end, w.hasEnd = rpc.Now()+clamp(o.wait, 0, durationMax), true
	}
	return w
}

func (w *waiter) left() time.Duration { return w.end - rpc.Now() }

// budget returns the time for one call of the wait.
func (w *waiter) budget() *budget {
	b := budgetWithin(w.ctx, w.client.timeout).in(w.cluster)
	return &b
}

func (w *waiter) pause() *Error {
	if !sleep(w.ctx, lockPause) {
		return w.ended()
	}
	return nil
}

func (w *waiter) ended() *Error {
	err := ended(w.ctx.Err(), "during the wait for a lock")
	err.Key = w.name
	return err
}

// acquireShared returns a handle of the existing lease, and the fencing number.
func (w *waiter) acquireShared(id LeaseID) (*Lease, Timestamp, *Error) {
	w.sharedID = &id
	join := func(b *budget) (*Lease, *Error) { return w.client.join(b, id) }
	shared, err := w.open(join)
	if err != nil {
		return nil, 0, err
	}
	w.shared = shared
	w.cluster = shared.cluster
	caller := w.ctx
	ctx, cancel := context.WithCancel(caller)
	defer cancel()
	w.ctx = ctx
	go func() {
		select {
		case <-shared.done:
			cancel()
		case <-ctx.Done():
		}
	}()
	position, fence, err := w.acquire()
	if err != nil {
		if shared.isLost() && caller.Err() == nil && w.client.ctx.Err() == nil {
			err = leaseEnded(id, "was lost while it waited for a lock")
		}
		w.client.renewals.drop(shared)
		return nil, 0, err
	}
	// The caller's next try must not find this lease in the queue.
	patience, stop := context.WithTimeout(ctx, revocationWaitMax)
	defer stop()
	position.end(patience, false)
	return shared, fence, nil
}

// acquire returns the waiter's own lease and the fencing number.
func (w *waiter) acquire() (*Lease, Timestamp, *Error) {
	grant := func(b *budget) (*Lease, *Error) { return w.client.hold(b, w.ttl) }
	for {
		lease, err := w.open(grant)
		if err != nil {
			return nil, 0, err
		}
		w.cluster = lease.cluster
		ticket := w.client.waitQueues.enter(w.name, lease.id)
		fence, err := w.waitInQueue(ticket, lease)
		ticket.leave()
		if err == nil && w.shared == nil && lease.isLost() {
			err = leaseEnded(lease.id, "was lost while it took a lock")
		}
		if err == nil {
			return lease, fence, nil
		}
		if err.Is(ErrLockHeld) {
			// The caller's next try must not find this lease in the queue.
			lease.end(w.ctx, false)
			return nil, 0, err
		}
		// This takes back its put whose outcome is unknown.
		w.client.renewals.abandon(lease)
		if w.ctx.Err() != nil {
			return nil, 0, w.ended()
		}
		if !w.outlasts(err) {
			return nil, 0, err
		}
		if err := w.pause(); err != nil {
			return nil, 0, err
		}
	}
}

func (w *waiter) outlasts(err *Error) bool {
	// Without an end, a wrong address would make the caller wait for ever.
	if !w.hasEnd && !w.client.stores.hasConnected() {
		return false
	}
	if w.sharedID != nil && err.isAny(ErrLeaseEnded) && err.Lease == *w.sharedID {
		return false
	}
	mayPass := err.isTransient() || err.isAny(ErrLeaseEnded, ErrUndetermined)
	return mayPass && w.left() > 0 && w.ctx.Err() == nil
}

// open gives the first try its whole time. Later ones end with the wait.
func (w *waiter) open(hold func(*budget) (*Lease, *Error)) (*Lease, *Error) {
	for timeout := w.client.timeout; ; timeout = clamp(w.left(), grantTimeMin, timeout) {
		b := budgetWithin(w.ctx, timeout).in(w.cluster)
		lease, err := hold(&b)
		if err == nil || !w.outlasts(err) {
			return lease, err
		}
		if err := w.pause(); err != nil {
			return nil, err
		}
	}
}

// waitInQueue returns the fencing number. It keeps the lease after errors that have put nothing.
func (w *waiter) waitInQueue(ticket *ticket, lease *Lease) (Timestamp, *Error) {
	for {
		fence, err := w.step(ticket, lease)
		if fence != 0 || err != nil && (!err.isTransient() || w.left() <= 0 || lease.isLost()) {
			return fence, err
		}
		if err != nil {
			if err := w.pause(); err != nil {
				return 0, err
			}
		}
	}
}

// step returns neither a fencing number nor an error if the waiter should go on.
func (w *waiter) step(ticket *ticket, lease *Lease) (Timestamp, *Error) {
	isFirst, err := ticket.await(w.ctx, clamp(w.left(), 0, w.ttl))
	if err != nil {
		return 0, err
	}
	if lease.isLost() && (isFirst || w.left() > 0) {
		return 0, leaseEnded(lease.id, "was lost while it waited for a lock")
	}
	if isFirst {
		if fence, err := w.take(lease.id); fence != 0 || err != nil {
			return fence, err
		}
	}
	switch isOver := w.left() <= 0; {
	case isOver && isFirst:
		return 0, w.held("has another holder")
	case isOver:
		return w.lastTry(lease.id)
	case isFirst:
		return 0, w.awaitChange()
	}
	return 0, nil
}

func (w *waiter) held(why string) *Error {
	err := newError(ErrLockHeld, "the lock %q %s", w.name, why)
	err.Key = w.name
	return err
}

// lastTry takes a free lock if all earlier waiters have stopped asking for it.
func (w *waiter) lastTry(lease LeaseID) (Timestamp, *Error) {
	c := w.client
	params := &generated.TxnGetRequest{Keys: []string{w.name}}
	results, err := c.readVersions(w.budget(), c.admission.point, params)
	if err != nil {
		return 0, err
	}
	if valueOf(&results.Results[0]) != nil {
		return 0, w.held("has another holder")
	}
	try := &generated.TxnLineRequest{Key: w.name, Waiting: []uint64{uint64(lease)}}
	if status := c.waitQueues.ask(w.budget(), c.admission.point, try)[0]; status.err != nil {
		return 0, status.err
	} else if !status.isFirst {
		return 0, w.held("is free, but others wait for it")
	}
	fence, err := w.take(lease)
	if fence == 0 && err == nil {
		return 0, w.held("has another holder")
	}
	return fence, err
}

// take puts the key if it is absent, and returns the timestamp of that commit, or else 0.
func (w *waiter) take(lease LeaseID) (Timestamp, *Error) {
	if w.shared != nil {
		lease = w.shared.id
	}
	isFree := false
	var put TxnName
	committed, err := w.client.transactInternally(*w.budget(), func(tx *Txn) error {
		holder, err := tx.Get(w.name)
		if isFree = holder == nil && err == nil; !isFree {
			return err
		}
		op := OpPut(w.name, w.value, WithLease(lease))
		op.mutation.PutLeased.IsLock = true
		tx.Write(op)
		if w.shared != nil {
			put, err = tx.Name()
		}
		return err
	})
	if err != nil && put.isKnown() {
		w.client.renewals.startChore(w.client.takeBackChore(w.shared, put))
	}
	if !isFree {
		return 0, err
	}
	return committed, err
}

// awaitChange waits until the key may have changed. It may have before a new watch.
func (w *waiter) awaitChange() *Error {
	var err *Error
	if w.watcher == nil {
		w.watcher, err = w.client.watch(w.budget(), Key(w.name), transactionalKeys, &noOptions)
	} else {
		var events []Event
		end := clamp(rpc.Now()+w.ttl, 0, w.end)
		for err == nil && len(events) == 0 && rpc.Now() < end {
			events, err = w.watcher.next(w.ctx, end-rpc.Now())
		}
	}
	if err == nil {
		return nil
	}
	if w.watcher = nil; w.left() <= 0 {
		return nil
	}
	return w.pause()
}
