package pinion

// Frees a lock whose lease is shared. No expiry would do that, so each step is repeated in the
// background until it succeeds or the client is closed.

// deleteKey deletes the lock's key, and never that of a later holder. It returns false if the lock
// is lost.
func (c *claim) deleteKey(client *Client, b *budget) (bool, *Error) {
	remove := func(tx *Txn) error {
		unchanged := IfUnchangedSince(Timestamp(c.version.Load()))
		tx.Write(OpDelete(c.name, unchanged), OpDemandLease(c.lease))
		return nil
	}
	for {
		_, err := client.transactInternally(*b, remove)
		switch {
		case err.isAny(ErrLeaseEnded), err == errClusterLeft:
			return false, nil
		case !err.isAny(ErrConditionFailed):
			return err == nil, err
		}
		if holds, err := c.holds(client, b); !holds {
			return false, err
		}
	}
}

// releaseChore returns the chore that deletes the key of a shared lease's lock.
func (c *Client) releaseChore(lease *Lease) chore {
	return func() bool {
		b := budgetWithin(c.ctx, c.timeout).in(lease.cluster)
		_, err := lease.claim.deleteKey(c, &b)
		return c.isSettled(err)
	}
}

// takeBackChore returns the chore that takes back the put of a lock's key by a transaction whose
// caller has not got the lock. The question for the outcome bars a commit that is still on its way.
func (c *Client) takeBackChore(lease *Lease, put TxnName) chore {
	return func() bool {
		b := budgetWithin(c.ctx, c.timeout).in(lease.cluster)
		fence, err := c.outcome(&b, nil, put)
		if fence != 0 {
			_, err = newClaim(put.Key, lease, fence).deleteKey(c, &b)
		}
		return c.isSettled(err)
	}
}

// isSettled reports whether another try of a chore would be useless.
func (c *Client) isSettled(err *Error) bool {
	// A failure of a store, such as a full disk, may pass too.
	isFailure := err.isAny(ErrStore) && !err.Is(ErrTooOld) && err.Code != clusterNotMatch
	mayPass := isFailure || err.isTransient() || err.isAny(ErrUndetermined)
	return !mayPass || c.ctx.Err() != nil
}
