package pinion

import (
	"sync/atomic"

	"pinion.invalid/pinion/internal/generated"
)

// The versions of a key that are searched for a deletion at most.
const claimVersionsMax = 16

// A claim is a lock's key, its lease, and the newest version that is known to belong to that lease.
type claim struct {
	name    string
	lease   LeaseID
	version atomic.Uint64
}

func (c *claim) isUnchanged(found *generated.TxnFound) bool {
	return found.Which == generated.TxnFoundIsValue && found.CommitTs == c.version.Load()
}

// advance notes a version, unless a concurrent call has noted a later one.
func (c *claim) advance(version uint64) {
	for known := c.version.Load(); known < version; known = c.version.Load() {
		c.version.CompareAndSwap(known, version)
	}
}

// holds reports whether the lock is still held. Its holder may have put the key again.
func (c *claim) holds(client *Client, b *budget) (bool, *Error) {
	versions, err := readClaimed(client, b, []string{c.name}, 0)
	if err != nil || valueOf(&versions[0]) == nil {
		return false, err
	}
	newest := &versions[0]
	if c.isUnchanged(newest) {
		return true, nil
	}
	if wasDeleted, err := c.wasDeleted(client, b, newest.CommitTs); wasDeleted || err != nil {
		return false, err
	}
	info, err := client.describe(b, nil, c.lease)
	if err.isAny(ErrLeaseEnded, ErrLeaseForeign) {
		return false, nil
	}
	if !contains(info.Keys, c.name) {
		return false, err
	}
	c.advance(newest.CommitTs)
	return true, nil
}

// wasDeleted reports whether others could take the lock between the known version and a later one.
func (c *claim) wasDeleted(client *Client, b *budget, later uint64) (bool, *Error) {
	for i := 0; i < claimVersionsMax; i++ {
		versions, err := readClaimed(client, b, []string{c.name}, later-1)
		if err.isAny(ErrTooOld) {
			break
		}
		if err != nil || versions[0].CommitTs <= c.version.Load() {
			return false, err
		}
		if valueOf(&versions[0]) == nil {
			return true, nil
		}
		later = versions[0].CommitTs
	}
	return false, nil
}

// readClaimed returns the versions of keys. It takes several calls if one is too large.
func readClaimed(c *Client, b *budget, keys []string, at uint64) ([]generated.TxnFound, *Error) {
	results, err := c.readVersions(b, nil, &generated.TxnGetRequest{Keys: keys, ReadTs: at})
	if err == nil {
		return results.Results, nil
	}
	if !err.Is(ErrTooLarge) || len(keys) == 1 {
		return nil, err
	}
	var all []generated.TxnFound
	for _, half := range parts(keys, (len(keys)+1)/2) {
		versions, err := readClaimed(c, b, half, at)
		if err != nil {
			return nil, err
		}
		all = append(all, versions...)
	}
	return all, nil
}

func contains[T comparable](all []T, wanted T) bool {
	for _, each := range all {
		if each == wanted {
			return true
		}
	}
	return false
}
