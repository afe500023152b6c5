package pinion

// A lease of the lock's own names its holder. A shared lease does not, because its other callers
// may take the same lock, so there the fencing number does. Nothing here lists a lease's keys.

import (
	"encoding/binary"
	"sync/atomic"

	"pinion.invalid/pinion/internal/generated"
)

// The versions of a key that are searched for a deletion at most.
const claimVersionsMax = 16

// A claim is a lock's key, its lease, and the newest version that is known to be this holder's.
type claim struct {
	name  string
	lease LeaseID
	fence Timestamp
	// The lease existed before the lock, and outlives it.
	isShared bool
	version  atomic.Uint64
}

// newClaim returns the claim of the holder whose commit at fence has put the key.
func newClaim(name string, lease *Lease, fence Timestamp) *claim {
	c := &claim{name: name, lease: lease.id, fence: fence, isShared: lease.isJoined}
	c.advance(uint64(fence))
	return c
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
	isOurs := c.isMember
	if c.isShared {
		isOurs = c.hasFence
	}
	holds, err := isOurs(client, b, newest.CommitTs)
	if holds {
		c.advance(newest.CommitTs)
	}
	return holds, err
}

// hasFence reports whether a version of the key has this holder's fencing number.
func (c *claim) hasFence(client *Client, b *budget, version uint64) (bool, *Error) {
	records, err := readClaimed(client, b, []string{fenceRecords + c.name}, 0)
	return err == nil && fenceOf(version, records) == c.fence, err
}

// isMember reports whether the key has belonged to the lease all the time up to a version.
func (c *claim) isMember(client *Client, b *budget, version uint64) (bool, *Error) {
	if wasDeleted, err := c.wasDeleted(client, b, version); wasDeleted || err != nil {
		return false, err
	}
	id := binary.BigEndian.AppendUint64(nil, uint64(c.lease))
	members, err := readClaimed(client, b, []string{memberRecords + string(id) + c.name}, 0)
	return err == nil && valueOf(&members[0]) != nil && members[0].CommitTs >= version, err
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
