package pinion

import (
	"context"
	"sync"
	"time"
)

const defaultLockTTL = 10 * time.Second

// A Lock is a lock that is held, or an election that is won. Its holder has put the transactional
// key of that name with a lease, as the other clients do. It is safe for concurrent use.
type Lock struct {
	lease *Lease
	claim *claim

	mu sync.Mutex
	// A release of the held lock has begun, and has got no answer.
	isReleasing bool
}

// Lock waits until the transactional key name is absent, and puts it with a new held lease. Waiters
// are served in the order of their arrival, and outlast times in which the cluster is away. Without
// [WithWait] or a deadline, it fails if the client has never reached its cluster, and cannot now.
//
// The context bounds only the wait. It takes [WithWait], and either [WithTTL], whose default is
// 10 s, or [WithLease]. With that, the lock shares an existing lease: it keeps the lease alive
// while it waits or is held, and never revokes it. It also excludes the lease's other callers.
func (c *Client) Lock(ctx context.Context, name string, opts ...Option) (*Lock, error) {
	return c.lock(ctx, "Lock", name, nil, opts)
}

// TryLock is [Client.Lock] with a wait of 0. It fails with [ErrLockHeld] if the lock has a holder,
// or a waiter that has asked for it lately. It takes [WithTTL] or [WithLease].
func (c *Client) TryLock(ctx context.Context, name string, opts ...Option) (*Lock, error) {
	if _, err := parseOptions("TryLock", ttlOption|leaseOption, opts); err != nil {
		return nil, err
	}
	return c.lock(ctx, "TryLock", name, nil, append(opts[:len(opts):len(opts)], WithWait(0)))
}

func (c *Client) lock(
	ctx context.Context, call, name string, value []byte, opts []Option,
) (*Lock, error) {
	o, err := parseOptions(call, ttlOption|leaseOption|waitOption, opts)
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, invalid("the name of a lock must not be empty")
	}
	if o.has(ttlOption) && o.has(leaseOption) {
		return nil, invalid("a lock with a lease has its time to live: leave WithTTL out")
	}
	w := newWaiter(ctx, c, name, value, o)
	acquire := w.acquire
	if o.has(leaseOption) {
		acquire = func() (*Lease, Timestamp, *Error) { return w.acquireShared(o.lease) }
	}
	lease, fence, err := acquire()
	if err != nil {
		return nil, c.notices.noteResult(err)
	}
	lock := &Lock{lease: lease, claim: newClaim(name, lease, fence)}
	if !c.renewals.addClaim(lease, lock.claim) && lease.isJoined {
		return nil, lock.lost()
	}
	return lock, nil
}

// Fence returns the fencing number, which is larger than that of every earlier holder.
func (l *Lock) Fence() Timestamp { return l.claim.fence }

// Lease returns the lock's handle of its lease. That is done when the lock is, even if a shared
// lease lives on.
func (l *Lock) Lease() *Lease { return l.lease }

// Done returns a channel that is closed when the lock is lost or released.
func (l *Lock) Done() <-chan struct{} { return l.lease.Done() }

// DemandLock makes the transaction commit while the lock is held, or not at all. It reads the
// lock's key. [ErrLeaseEnded] says that the lock is lost. The commit repeats any error.
func (tx *Txn) DemandLock(l *Lock) error {
	// Unlike a condition, a check lets the transaction run again after a proclamation.
	tx.Write(OpDemandLease(l.lease.id), OpCheck(l.claim.name))
	return tx.read(func() *Error {
		err := l.verify(tx)
		if err != nil {
			tx.fail(err)
		}
		return err
	}).public()
}

// verify needs the transaction's mutex.
func (l *Lock) verify(tx *Txn) *Error {
	if l.lease.isLost() {
		return l.lost()
	}
	found, err := tx.attemptState.get([]string{l.claim.name}, nil)
	if err != nil || l.claim.isUnchanged(&found[0]) {
		return err
	}
	b := budgetWithin(tx.session.budget.ctx, tx.session.budget.left()).in(l.lease.cluster)
	if holds, err := l.claim.holds(l.lease.client, &b); holds || err != nil {
		return err
	}
	return l.lost()
}

// Proclaim changes the value of the lock's key, and keeps the fencing number. [ErrLeaseEnded] says
// that the lock is lost. After other errors the call may be repeated.
func (l *Lock) Proclaim(ctx context.Context, value []byte) error {
	c := l.lease.client
	b := newBudget(ctx, c.timeout).in(l.lease.cluster)
	put := func(tx *Txn) error {
		unchanged := IfUnchangedSince(Timestamp(l.claim.version.Load()))
		tx.Put(l.claim.name, value, unchanged, WithLease(l.lease.id))
		return nil
	}
	for !l.lease.isLost() {
		committed, err := c.transactInternally(b, put)
		switch {
		case err == nil:
			l.claim.advance(uint64(committed))
			return nil
		case err.Is(ErrLeaseEnded), err == errClusterLeft:
			c.renewals.lose(l.lease, "it has ended")
		case !err.Is(ErrConditionFailed):
			return c.notices.noteResult(err)
		default:
			if err := c.renewals.check(l.lease, &b); err != nil {
				return err
			}
		}
	}
	return l.lost()
}

// Unlock revokes the lock's lease, or only deletes the key if the lease is shared. [ErrLeaseEnded]
// says that the lock was lost or released before. After other errors the key may still be there,
// and the call may be repeated. The client itself goes on trying to delete a shared lease's key.
func (l *Lock) Unlock(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	isRepeated := l.isReleasing
	wasHeld := isRepeated || !l.lease.isLost()
	l.isReleasing = wasHeld
	if l.claim.isShared {
		return l.unlockShared(ctx, isRepeated).public()
	}
	info, err := l.lease.end(ctx, isRepeated)
	switch {
	case err.isAny(ErrLeaseEnded):
		wasHeld = false
	case err != nil:
		return l.lease.client.notices.noteResult(err)
	case info != nil:
		// An answer with no time left lists the keys that the lease had at its end.
		wasHeld = info.Left > 0 || contains(info.Keys, l.claim.name)
	}
	l.isReleasing = false
	if !wasHeld {
		return l.lost()
	}
	return nil
}

// unlockShared needs the mutex.
func (l *Lock) unlockShared(ctx context.Context, isRepeated bool) *Error {
	if !l.isReleasing {
		return l.lost()
	}
	c := l.lease.client
	c.renewals.drop(l.lease)
	b := newBudget(ctx, c.timeout).in(l.lease.cluster)
	isDeleted, err := l.claim.deleteKey(c, &b)
	if err != nil {
		if !isRepeated {
			c.renewals.startChore(c.releaseChore(l.lease))
		}
		return c.notices.noteResult(err)
	}
	l.isReleasing = false
	if !isDeleted && !isRepeated {
		return l.lost()
	}
	return nil
}

func (l *Lock) lost() *Error {
	err := newError(ErrLeaseEnded, "the lock %q is lost: lease %d has ended or was not prolonged "+
		"in time, or the key was deleted or overwritten", l.claim.name, l.lease.id)
	err.Kind, err.Lease, err.Key = "leaseEnded", l.lease.id, l.claim.name
	return err
}

// transactInternally runs a function that returns only errors of this package.
func (c *Client) transactInternally(b budget, function func(*Txn) error) (Timestamp, *Error) {
	committed, _, err := c.transact(b, function, nil)
	if err != nil {
		return 0, err.(*Error)
	}
	return committed, nil
}
