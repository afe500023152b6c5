package pinion

import (
	"context"
	"sync"
	"time"
)

const defaultLockTTL = 10 * time.Second

// A Lock is a lock that is held, or an election that is won. Its holder has put the transactional
// key of that name with a lease of its own, as the other clients do. It is safe for concurrent use.
type Lock struct {
	lease *Lease
	fence Timestamp
	claim *claim

	mu sync.Mutex
	// A release of the held lock has begun, and has got no answer.
	isReleasing bool
}

// Lock waits until the transactional key name is absent, and puts it with a new held lease. Waiters
// are served in the order of their arrival, and outlast times in which the cluster is away. With
// [WithWait] or a deadline, the cluster may also be away at first.
//
// The context bounds only the wait. It takes [WithWait], and [WithTTL], whose default is 10 s.
func (c *Client) Lock(ctx context.Context, name string, opts ...Option) (*Lock, error) {
	return c.lock(ctx, "Lock", name, nil, opts)
}

// TryLock is [Client.Lock] with a wait of 0. It fails with [ErrLockHeld] if the lock has a holder,
// or a waiter that has asked for it lately. It takes [WithTTL].
func (c *Client) TryLock(ctx context.Context, name string, opts ...Option) (*Lock, error) {
	if _, err := parseOptions("TryLock", ttlOption, opts); err != nil {
		return nil, err
	}
	return c.lock(ctx, "TryLock", name, nil, append(opts[:len(opts):len(opts)], WithWait(0)))
}

func (c *Client) lock(
	ctx context.Context, call, name string, value []byte, opts []Option,
) (*Lock, error) {
	o, err := parseOptions(call, ttlOption|waitOption, opts)
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, invalid("the name of a lock must not be empty")
	}
	lease, fence, err := newWaiter(ctx, c, name, value, o).acquire()
	if err != nil {
		return nil, c.notices.noteResult(err)
	}
	lock := &Lock{lease: lease, fence: fence, claim: &claim{name: name, lease: lease.id}}
	lock.claim.advance(uint64(fence))
	c.renewals.addClaim(lease, lock.claim)
	return lock, nil
}

// Fence returns the fencing number, which is larger than that of every earlier holder.
func (l *Lock) Fence() Timestamp { return l.fence }

// Lease returns the lock's lease. A transaction that demands it commits before those of any later
// holder, or not at all.
func (l *Lock) Lease() *Lease { return l.lease }

// Done returns a channel that is closed when the lock is lost or released.
func (l *Lock) Done() <-chan struct{} { return l.lease.Done() }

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

// Unlock revokes the lock's lease. [ErrLeaseEnded] says that the lock was lost or released before.
// After other errors the key may still be there, and the call may be repeated.
func (l *Lock) Unlock(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	isRepeated := l.isReleasing
	wasHeld := isRepeated || !l.lease.isLost()
	l.isReleasing = wasHeld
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
