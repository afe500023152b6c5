package pinion

// The calls on transactional keys that need no transaction.

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

// The store's limit for one get or lock.
const getKeysMax = 256

// A Timestamp orders commits and snapshots.
type Timestamp uint64

// A Snapshot reads transactional keys as they were at one timestamp, which its first read takes.
// It works until the retention has passed, or longer if it is from [Client.HoldSnapshot]. It is
// safe for concurrent use.
type Snapshot struct {
	client  *Client
	options *options
	err     *Error
	at      atomic.Uint64
	// The cluster of the timestamp. It is set before the timestamp.
	cluster atomic.Pointer[cluster]
	hold    atomic.Pointer[hold]
}

// Snapshot returns a snapshot. It takes [AtTimestamp] or [WithAgeMax], and [WithReplicas].
func (c *Client) Snapshot(opts ...Option) *Snapshot {
	s := &Snapshot{client: c}
	s.options, s.err = parseOptions("Snapshot", atOption|ageOption|replicasOption, opts)
	if s.err == nil && s.options.has(atOption) && s.options.has(ageOption) {
		s.err = invalid("Snapshot takes only one of AtTimestamp and WithAgeMax")
	}
	if s.err == nil && s.options.has(atOption) {
		s.cluster.Store(c.stores.cluster.Load())
		s.at.Store(uint64(s.options.timestamp))
	}
	return s
}

// Timestamp returns the snapshot's timestamp, or 0 before its first read.
func (s *Snapshot) Timestamp() Timestamp { return Timestamp(s.at.Load()) }

// Get returns the value of a key, or nil if it is absent.
func (s *Snapshot) Get(ctx context.Context, key string) ([]byte, error) {
	return first(s.BatchGet(ctx, key))
}

// BatchGet returns the values of keys in their order, with one round trip for 256 keys.
func (s *Snapshot) BatchGet(ctx context.Context, keys ...string) ([][]byte, error) {
	b := newBudget(ctx, s.client.timeout)
	return getInParts(keys, valueOf, s.getter(&b))
}

func (s *Snapshot) getter(b *budget) partGetter {
	return func(part []string) (found []generated.TxnFound, err *Error) {
		err = s.read(b, func(at uint64, ageMaxMs uint32) (uint64, *Error) {
			params := &generated.TxnGetRequest{Keys: part, ReadTs: at, AgeMaxMs: ageMaxMs}
			params.FromReplica = s.options.has(replicasOption)
			results, err := s.client.readVersions(b, s.client.admission.point, params)
			found = results.Results
			return results.ReadTs, err
		})
		return found, err
	}
}

// Scan iterates over a range. It takes [WithLimit], [WithReverse] and [WithKeysOnly].
func (s *Snapshot) Scan(ctx context.Context, keys Range, opts ...Option) *Iterator {
	return newIterator(keys, opts, func(q pageQuery) ([]scanned, string, error) {
		var results generated.TxnScanAnswer
		b := newBudget(ctx, s.client.timeout)
		err := s.read(&b, func(at uint64, ageMaxMs uint32) (uint64, *Error) {
			params := q.txnRequest()
			params.ReadTs, params.AgeMaxMs = at, ageMaxMs
			params.FromReplica = s.options.has(replicasOption)
			r := txnRequest(generated.MethodTxnScan, reads, params, &params.Header, &results)
			err := s.client.call(&b, s.client.admission.point, r)
			return results.ReadTs, err
		})
		return pairsOf(&results), results.Page.ResumeKey, err.public()
	})
}

// read makes a call, and repeats it if a concurrent first read has taken another timestamp.
func (s *Snapshot) read(b *budget, call func(at uint64, ageMaxMs uint32) (uint64, *Error)) *Error {
	if s.err != nil {
		return s.err
	}
	if s.at.Load() == 0 {
		at, err := call(0, uint32(clamp(s.options.age.Milliseconds(), 0, math.MaxUint32)))
		if err == nil {
			err = s.stayIn(b.cluster)
		}
		if err != nil || s.at.CompareAndSwap(0, at) {
			return err
		}
	}
	b.cluster = s.cluster.Load()
	if _, err := call(s.at.Load(), 0); err != nil {
		return err
	}
	return s.stayIn(b.cluster)
}

// stayIn fails unless all reads of the snapshot have gone to this cluster.
func (s *Snapshot) stayIn(served *cluster) *Error {
	s.cluster.CompareAndSwap(nil, served)
	if s.cluster.Load() != served {
		return errClusterLeft
	}
	return nil
}

// AtomicWrite changes transactional keys of any regions in one round trip, if all conditions hold.
// It returns the timestamp of the commit.
func (c *Client) AtomicWrite(ctx context.Context, ops ...Op) (Timestamp, error) {
	b, bytes := newBudget(ctx, c.timeout), writtenBytes(ops)
	enter := func() *Error { return c.admission.enterAtomicWrite(&b, bytes) }
	if err := c.admission.enterWork(&b, enter); err != nil {
		return 0, err
	}
	defer b.leave()
	params := &generated.TxnAtomicWriteRequest{Mutations: make([]generated.TxnMutation, len(ops))}
	for i := range ops {
		var err *Error
		if params.Mutations[i], err = ops[i].toMutation(); err != nil {
			return 0, err
		}
	}
	var results generated.TxnCommitAnswer
	r := txnRequest(generated.MethodTxnAtomicWrite, commits, params, &params.Header, &results)
	if err := c.call(&b, nil, r); err != nil {
		return 0, err
	}
	return Timestamp(results.CommittedTs), nil
}

// TxnDeleteRange removes the transactional keys of a range, and returns how many there were. It is
// not atomic: each page is one transaction, and earlier pages stay removed after an error. It
// refuses the zero Range, and so the empty [Prefix].
func (c *Client) TxnDeleteRange(ctx context.Context, keys Range) (deleted uint64, err error) {
	if err := keys.checkDeletion("TxnDeleteAll"); err != nil {
		return 0, err
	}
	return c.txnDeleteRange(ctx, keys)
}

// TxnDeleteAll is like [Client.TxnDeleteRange], and removes all transactional keys.
func (c *Client) TxnDeleteAll(ctx context.Context) (deleted uint64, err error) {
	return c.txnDeleteRange(ctx, Range{})
}

func (c *Client) txnDeleteRange(ctx context.Context, keys Range) (deleted uint64, err error) {
	var origin *cluster
	for !keys.isEmpty() {
		params := &generated.TxnDeleteRangeRequest{Start: keys.Start, End: keys.End}
		var results generated.TxnDeleteRangeAnswer
		r := txnRequest(generated.MethodTxnDeleteRange, commits, params, &params.Header, &results)
		if err := c.doPage(ctx, c.admission.atomicWrites, r, &origin); err != nil {
			return deleted, inPart(err, deleted)
		}
		deleted += results.Page.Deleted
		if results.Page.ResumeKey == "" {
			break
		}
		if results.Page.ResumeKey <= keys.Start && results.Page.Deleted == 0 {
			return deleted, inPart(errNoProgress, deleted)
		}
		keys.Start = results.Page.ResumeKey
	}
	return deleted, nil
}

func inPart(err *Error, deleted uint64) *Error {
	if deleted == 0 {
		return err
	}
	copied := *err
	copied.Retryable = false
	copied.message = fmt.Sprintf("the range is removed in part (%d keys): %s", deleted, err.message)
	return &copied
}

// readVersions makes the call Txn.get. Unless it fails, there is a result for each key.
func (c *Client) readVersions(
	b *budget, g gate, params *generated.TxnGetRequest,
) (*generated.TxnGetAnswer, *Error) {
	results := new(generated.TxnGetAnswer)
	r := txnRequest(generated.MethodTxnGet, reads, params, &params.Header, results)
	if err := c.call(b, g, r); err != nil {
		return results, err
	}
	return results, checkFound(results.Results, len(params.Keys))
}

func checkFound(results []generated.TxnFound, count int) *Error {
	for i := range results {
		if which := results[i].Which; which > generated.TxnFoundIsValue {
			return fromRefusal(wire.UnknownMember(which), reads)
		}
	}
	return wrongCount(len(results), count, reads)
}

// txnRequest returns a request for the service Txn, and gives its parameters their header.
func txnRequest(
	method wire.Method, effect effect, params wire.Value, header **generated.TxnHeader,
	results answer,
) *request {
	*header = new(generated.TxnHeader)
	return &request{txnService, effect, method, params, results, &(*header).TimeoutMs}
}

// A partGetter reads keys in one call.
type partGetter func([]string) ([]generated.TxnFound, *Error)

// getInParts reads keys in calls that the store's limits allow.
func getInParts[T any](
	keys []string, convert func(*generated.TxnFound) T, get partGetter,
) ([]T, error) {
	values := make([]T, 0, len(keys))
	for len(values) < len(keys) {
		part := keys[len(values):clamp(len(values)+getKeysMax, 0, len(keys))]
		found, err := get(part)
		if err != nil {
			return nil, err
		}
		for i := range found {
			values = append(values, convert(&found[i]))
		}
	}
	return values, nil
}

func valueOf(found *generated.TxnFound) []byte {
	if found.Which != generated.TxnFoundIsValue {
		return nil
	}
	return present(found.Value)
}

func first(values [][]byte, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return values[0], nil
}

func (q pageQuery) txnRequest() *generated.TxnScanRequest {
	return &generated.TxnScanRequest{
		Start: q.Start, End: q.End, Limit: q.limit, Reverse: q.reverse, KeysOnly: q.keysOnly,
	}
}

func pairsOf(results *generated.TxnScanAnswer) []scanned {
	pairs := make([]scanned, len(results.Page.Pairs))
	for i, pair := range results.Page.Pairs {
		pairs[i] = scanned{KeyValue{pair.Key, pair.Value}, Timestamp(pair.CommitTs)}
	}
	return pairs
}
