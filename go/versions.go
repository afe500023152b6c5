package pinion

import (
	"context"

	"pinion.invalid/pinion/internal/generated"
)

// A Versioned is the value of a transactional key, with its version.
type Versioned struct {
	// Value is nil if the key is absent.
	Value []byte
	// Version is the timestamp of the key's last change, for [IfUnchangedSince]. It is 0 if the
	// store knows of no change, and for a transaction's own write.
	Version Timestamp
}

// GetVersioned is like [Txn.BatchGet], and also returns the version of each key.
func (tx *Txn) GetVersioned(keys ...string) ([]Versioned, error) {
	return getInTxn(tx, keys, nil, versionedOf)
}

// GetVersioned is like [Snapshot.BatchGet], and also returns the version of each key.
func (s *Snapshot) GetVersioned(ctx context.Context, keys ...string) ([]Versioned, error) {
	b := newBudget(ctx, s.client.timeout)
	return getInParts(keys, versionedOf, s.getter(&b))
}

func versionedOf(found *generated.TxnFound) Versioned {
	return Versioned{valueOf(found), Timestamp(found.CommitTs)}
}
