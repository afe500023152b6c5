package pinion

import (
	"context"
	"time"
)

// A Lease is kept alive in the background until it is lost or revoked, or the client is closed.
//
// A program may be paused between any check and its next step. So let each transaction that depends
// on the lease write [OpDemandLease].
type Lease struct {
	client  *Client
	id      LeaseID
	ttl     time.Duration
	done    chan struct{}
	cluster *cluster
	// A lock has made this handle for an existing lease, and does not revoke it.
	isJoined bool

	// The mutex of the client's renewals guards the rest.

	// The lease lives for its time to live from this value of bootTime.
	since      time.Duration
	isRenewing bool
	// The user has revoked it by its id, so its end is no loss.
	isRevoked bool
	// The handle that has granted a joined lease, if this client holds it. Its loss counts too.
	owner *Lease
	// The lock that the lease holds, or nil; when its key is next read; and whether it is now.
	claim     *claim
	readDue   time.Duration
	isReading bool
}

// HoldLease grants a lease of a second to 30 days, and keeps it alive. The context bounds only the
// grant. Choose a time to live that outlasts a failover, such as 10 s.
func (c *Client) HoldLease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	b := newBudget(ctx, c.timeout)
	lease, err := c.hold(&b, ttl)
	return lease, err.public()
}

func (c *Client) hold(b *budget, ttl time.Duration) (*Lease, *Error) {
	return c.open(b, func() (*Lease, *Error) {
		id, err := c.grant(b, nil, ttl)
		return &Lease{id: id, ttl: ttl}, err
	})
}

// join returns a further handle that keeps an existing lease alive.
func (c *Client) join(b *budget, id LeaseID) (*Lease, *Error) {
	return c.open(b, func() (*Lease, *Error) {
		info, err := c.askLease(b, nil, keepAliveRequest(uint64(id)))
		return &Lease{id: id, ttl: info.TTL, isJoined: true}, err
	})
}

// open begins to keep alive the lease that a call has given its time to live.
func (c *Client) open(b *budget, call func() (*Lease, *Error)) (*Lease, *Error) {
	if err := c.admission.enter(c.admission.point, b); err != nil {
		return nil, err
	}
	defer b.leave()
	since := bootTime()
	lease, err := call()
	// The call may have waited for an election.
	if err == nil && bootTime()-since > lease.ttl/dueShare {
		since = bootTime()
		_, err = c.askLease(b, nil, keepAliveRequest(uint64(lease.id)))
	}
	if err != nil {
		return nil, err
	}
	lease.client = c
	lease.cluster = b.cluster
	lease.done = make(chan struct{})
	lease.since = since
	c.renewals.add(lease)
	return lease, nil
}

// ID returns the lease's id.
func (l *Lease) ID() LeaseID { return l.id }

// Done returns a channel that is closed when the lease has ended, or may have because no keep-alive
// was answered in time. That of a [Lock] is also closed when the lock is lost or released.
func (l *Lease) Done() <-chan struct{} {
	l.isLost()
	return l.done
}

// Revoke ends the lease and deletes its keys. [ErrLeaseEnded] says that it had ended before. The
// keep-alives stop even if the call fails.
func (l *Lease) Revoke(ctx context.Context) error {
	_, err := l.end(ctx, false)
	return l.client.notices.noteResult(err).public()
}

func (l *Lease) end(ctx context.Context, isRepeated bool) (*LeaseInfo, *Error) {
	c := l.client
	c.renewals.drop(l)
	if l.cluster.isLeft.Load() {
		return nil, leftBehind(l.id)
	}
	b := newBudget(ctx, c.timeout)
	info, err := c.revoke(&b, c.admission.atomicWrites, l.id, isRepeated)
	if err != nil && ctx.Err() != nil {
		// A deferred call often gets a context that has ended. Others need not wait for the expiry.
		c.renewals.abandon(l)
	}
	return info, err
}

// isLost reads the clock, so its answer is right even just after a pause of the process.
func (l *Lease) isLost() bool {
	r := l.client.renewals
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isLost(l, bootTime())
}
