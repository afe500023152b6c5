package pinion

import "context"

// A Reader reads transactional keys. A [Txn] is one, and [Snapshot.Reader] returns one, so the same
// function can read both.
type Reader interface {
	// Get returns the value of a key, or nil if it is absent.
	Get(key string) ([]byte, error)
	// BatchGet returns the values of keys in their order.
	BatchGet(keys ...string) ([][]byte, error)
	// GetVersioned is like BatchGet, and also returns the version of each key.
	GetVersioned(keys ...string) ([]Versioned, error)
	// Scan iterates over a range. It takes [WithLimit], [WithReverse] and [WithKeysOnly].
	Scan(keys Range, opts ...Option) *Iterator
}

var _ Reader = (*Txn)(nil)

// Reader returns the reads of the snapshot with a context, as a [Txn] has one for all of its reads.
func (s *Snapshot) Reader(ctx context.Context) Reader { return snapshotReader{s, ctx} }

type snapshotReader struct {
	snapshot *Snapshot
	ctx      context.Context
}

func (r snapshotReader) Get(key string) ([]byte, error) { return r.snapshot.Get(r.ctx, key) }

func (r snapshotReader) BatchGet(keys ...string) ([][]byte, error) {
	return r.snapshot.BatchGet(r.ctx, keys...)
}

func (r snapshotReader) GetVersioned(keys ...string) ([]Versioned, error) {
	return r.snapshot.GetVersioned(r.ctx, keys...)
}

func (r snapshotReader) Scan(keys Range, opts ...Option) *Iterator {
	return r.snapshot.Scan(r.ctx, keys, opts...)
}
