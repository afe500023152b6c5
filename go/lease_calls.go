package pinion

// The forms of the call Txn.lease, which may always be repeated.

import (
	"context"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

const (
	// The store's limits.
	leasesAtOnceMax = 4096
	leaseTTLMin     = time.Second
	leaseTTLMax     = 30 * 24 * time.Hour
	// The records of leases begin with this; see docs/formats.md.
	leaseRecords = "\xff\xff\xffpinion/lease/"
)

// A LeaseID identifies a lease.
type LeaseID uint64

// A LeaseInfo describes a lease that lives.
type LeaseInfo struct {
	ID  LeaseID
	TTL time.Duration
	// Left is how long it lives at least without a keep-alive.
	Left time.Duration
	// Owner is the user who has asked for it. It is empty for an administrator.
	Owner string
	// Keys is set only by [Client.DescribeLease].
	Keys []string
}

// Grant returns a new lease of a second to 30 days, which the caller must keep alive.
// [Client.HoldLease] does that in the background.
func (c *Client) Grant(ctx context.Context, ttl time.Duration) (LeaseID, error) {
	b := newBudget(ctx, c.timeout)
	id, err := c.grant(&b, c.admission.point, ttl)
	return id, err.public()
}

// KeepAliveOnce gives a lease its time to live again, counted from when the call began.
func (c *Client) KeepAliveOnce(ctx context.Context, id LeaseID) (LeaseInfo, error) {
	b := newBudget(ctx, c.timeout)
	info, err := c.askLease(&b, c.admission.point, keepAliveRequest(uint64(id)))
	return info, err.public()
}

// Revoke ends a lease and deletes its keys. It may be repeated after [ErrUndetermined].
func (c *Client) Revoke(ctx context.Context, id LeaseID) error {
	b := newBudget(ctx, c.timeout)
	c.renewals.expectEnd(id)
	_, err := c.revoke(&b, c.admission.atomicWrites, id, false)
	return c.notices.noteResult(err).public()
}

// DescribeLease returns a lease with its keys. Beyond 1,024 keys, they are not those of one moment.
func (c *Client) DescribeLease(ctx context.Context, id LeaseID) (LeaseInfo, error) {
	b := newBudget(ctx, c.timeout)
	info, err := c.describe(&b, c.admission.point, id)
	return info, err.public()
}

// Leases returns the user's leases without their keys. An administrator gets all leases.
func (c *Client) Leases(ctx context.Context) ([]LeaseInfo, error) {
	b := newBudget(ctx, c.timeout)
	params := &generated.TxnLeaseRequest{Which: generated.TxnLeaseRequestIsListAfter}
	var all []LeaseInfo
	for {
		page, _, err := c.askLeases(&b, c.admission.point, params)
		if err != nil {
			return nil, err
		}
		for i := range page {
			if info, err := infoOf(&page[i]); err == nil {
				all = append(all, info)
			}
		}
		if len(page) < leasesAtOnceMax {
			return all, nil
		}
		params.ListAfter = page[len(page)-1].Id
	}
}

func (c *Client) grant(b *budget, g gate, ttl time.Duration) (LeaseID, *Error) {
	if ttl < leaseTTLMin || ttl > leaseTTLMax {
		return 0, invalid("a lease's time to live must be from a second to 30 days, not %v", ttl)
	}
	params := &generated.TxnLeaseRequest{Which: generated.TxnLeaseRequestIsGrant}
	params.Grant = uint32((ttl + time.Millisecond - 1).Milliseconds())
	info, err := c.askLease(b, g, params)
	if err == nil {
		c.stores.origins.leases.note(uint64(info.ID), b.cluster)
	}
	return info.ID, err
}

func keepAliveRequest(ids ...uint64) *generated.TxnLeaseRequest {
	return &generated.TxnLeaseRequest{Which: generated.TxnLeaseRequestIsKeepAlive, KeepAlive: ids}
}

func (c *Client) describe(b *budget, g gate, id LeaseID) (LeaseInfo, *Error) {
	params := &generated.TxnLeaseRequest{Which: generated.TxnLeaseRequestIsDescribe}
	params.Describe = uint64(id)
	// This is the lowest of all keys.
	params.KeysFrom = []byte{0}
	var keys []string
	for {
		leases, _, err := c.askLeases(b, g, params)
		if err == nil {
			err = wrongCount(len(leases), 1, reads)
		}
		if err != nil {
			return LeaseInfo{}, err
		}
		info, err := infoOf(&leases[0])
		if err != nil {
			return LeaseInfo{}, err
		}
		keys = append(keys, info.Keys...)
		params.KeysFrom = []byte(leases[0].Alive.ResumeKey)
		if len(params.KeysFrom) == 0 {
			info.Keys = keys
			return info, nil
		}
	}
}

// revoke returns the store's answer, or nil if a try without an answer may have ended the lease.
func (c *Client) revoke(b *budget, g gate, id LeaseID, isRepeated bool) (*LeaseInfo, *Error) {
	params := &generated.TxnLeaseRequest{Which: generated.TxnLeaseRequestIsRevoke}
	params.Revoke = uint64(id)
	leases, tries, err := c.askLeases(b, g, params)
	if err == nil {
		err = wrongCount(len(leases), 1, reads)
	}
	if err == nil {
		info, refusal := infoOf(&leases[0])
		if !refusal.isAny(ErrLeaseEnded) || !isRepeated && tries == 1 {
			return &info, refusal
		}
		return nil, nil
	}
	if err.isAny(ErrPermissionDenied, ErrInvalidArgument) {
		// The last try has done nothing.
		tries--
	}
	if tries == 0 || err.isAny(ErrLeaseEnded, ErrLeaseForeign) {
		return nil, err
	}
	doubt := newError(ErrUndetermined, "lease %d may or may not be revoked, and its keys may "+
		"still be there: %s", id, err.message)
	return nil, doubt.because(err.cause)
}

// askLease returns the one lease of an answer, or why the caller cannot use it.
func (c *Client) askLease(
	b *budget, g gate, params *generated.TxnLeaseRequest,
) (LeaseInfo, *Error) {
	leases, _, err := c.askLeases(b, g, params)
	if err == nil {
		err = wrongCount(len(leases), 1, reads)
	}
	if err != nil {
		return LeaseInfo{}, err
	}
	return infoOf(&leases[0])
}

func (c *Client) askLeases(
	b *budget, g gate, params *generated.TxnLeaseRequest,
) (leases []generated.TxnLease, tries int, err *Error) {
	var results generated.TxnLeaseAnswer
	tries, err = c.ask(b, g, leaseRequest(params, &results))
	return results.Leases, tries, err
}

func leaseRequest(params *generated.TxnLeaseRequest, results *generated.TxnLeaseAnswer) *request {
	return txnRequest(generated.MethodTxnLease, reads, params, &params.Header, results)
}

func infoOf(lease *generated.TxnLease) (LeaseInfo, *Error) {
	id, alive := LeaseID(lease.Id), &lease.Alive
	switch lease.Which {
	case generated.TxnLeaseIsAlive:
		ttl, left := milliseconds(alive.TtlMs), milliseconds(alive.LeftMs)
		return LeaseInfo{id, ttl, left, string(alive.Owner), alive.Keys}, nil
	case generated.TxnLeaseIsEnded:
		return LeaseInfo{}, leaseEnded(id, "has ended, or was never granted")
	case generated.TxnLeaseIsForeign:
		err := newError(ErrLeaseForeign, "lease %d is another user's", id)
		err.Kind, err.Lease = "leaseForeign", id
		return LeaseInfo{}, err
	}
	return LeaseInfo{}, fromRefusal(wire.UnknownMember(lease.Which), reads)
}

func leaseEnded(id LeaseID, how string) *Error {
	err := newError(ErrLeaseEnded, "lease %d %s", id, how)
	err.Kind, err.Lease = "leaseEnded", id
	return err
}

func milliseconds(count uint32) time.Duration { return time.Duration(count) * time.Millisecond }
