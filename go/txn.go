package pinion

import (
	"context"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/generated"
)

// A Txn is one attempt of a transaction, from [Client.Transact] or [Client.Begin], whose context
// bounds all of its calls. Its first read takes the snapshot, and reads see its own writes.
//
// Writes are sent with the next read or the commit, which also reports their errors. After a failed
// read the transaction commits nothing, unless the error was about that read's arguments or rights,
// or is [ErrLockHeld].
//
// Several goroutines may use it. Their gets, scans and locks share a round trip, and take effect in
// the order in which they are sent. When one fails the transaction, those under way get its error.
// If a read is still under way when the function of Transact returns, or when Commit is called, the
// transaction commits nothing, and its error matches [context.Canceled].
type Txn struct {
	// It is above 0 while a read runs or waits for its turn.
	reading atomic.Int32
	// The commit was asked for during a read, so the changes that were to follow that are missing.
	hasDroppedRead atomic.Bool

	// Its mutex also guards the fields below.
	attemptState
	// It wakes a goroutine that waits for the reads in flight, which then wakes the next one.
	readEnded sync.Cond
	// Why later calls fail, or nil.
	failure  *Error
	hasEnded bool
	// Closed at the end of a transaction from Begin. It is nil within Transact.
	ended chan struct{}
}

var (
	errTxnEnded    = newError(ErrClosed, "the transaction has ended")
	errReadDropped = newError(context.Canceled, "the transaction is rolled back, because one of "+
		"its reads was still under way at its end: wait for the goroutines that use it")
)

// Begin begins a transaction that is not retried, and that does not ask for the outcome of a lost
// commit. It is rolled back when the context ends. The options are those of [Client.Transact].
func (c *Client) Begin(ctx context.Context, opts ...Option) (*Txn, error) {
	s, err := c.newSession(newBudget(ctx, c.timeout), "Begin", opts)
	if err != nil {
		return nil, err
	}
	tx := newTxn(s)
	tx.ended = make(chan struct{})
	go tx.endWith(ctx, s.budget.left())
	return tx, nil
}

func newTxn(s *session) *Txn {
	tx := &Txn{attemptState: attemptState{session: s}}
	tx.readEnded.L = &tx.mu
	return tx
}

// endWith frees the locks and the admission of a transaction that its caller never ends.
func (tx *Txn) endWith(ctx context.Context, left time.Duration) {
	timer := time.NewTimer(left)
	defer timer.Stop()
	var err *Error
	select {
	case <-tx.ended:
		return
	case <-tx.session.client.ctx.Done():
		err = errClientClosed
	case <-ctx.Done():
		err = ended(ctx.Err(), "during the transaction")
	case <-timer.C:
		err = ended(context.DeadlineExceeded, "during the transaction")
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.fail(err)
	tx.session.close()
}

// Get returns the value of a key, or nil if it is absent.
func (tx *Txn) Get(key string) ([]byte, error) { return first(tx.BatchGet(key)) }

// BatchGet returns the values of keys in their order, with one round trip for 256 keys.
func (tx *Txn) BatchGet(keys ...string) ([][]byte, error) { return tx.get(keys, nil) }

// Lock waits in a queue for keys, and returns their newest values in their order.
func (tx *Txn) Lock(keys ...string) ([][]byte, error) { return tx.lock(keys, &lockWait{}) }

// LockWithin is like [Txn.Lock], and waits for other transactions for at most the limit, which may
// be 0. After that it fails with [ErrLockHeld], and the transaction goes on. It has then locked
// none of up to 256 keys. [Client.Transact] does not retry after that error.
func (tx *Txn) LockWithin(limit time.Duration, keys ...string) ([][]byte, error) {
	if limit < 0 {
		return nil, invalid("the limit of LockWithin must not be negative, but is %v", limit)
	}
	return tx.lock(keys, &lockWait{isLimited: true, limit: limit})
}

func (tx *Txn) lock(keys []string, wait *lockWait) ([][]byte, error) {
	// In key order, so that two such calls cannot deadlock.
	ordered := append([]string{}, keys...)
	sort.Strings(ordered)
	locked, err := tx.get(ordered, wait)
	if err != nil {
		return nil, err
	}
	values := make([][]byte, len(keys))
	for i, key := range keys {
		values[i] = locked[sort.SearchStrings(ordered, key)]
	}
	return values, nil
}

func (tx *Txn) get(keys []string, wait *lockWait) ([][]byte, error) {
	return getInTxn(tx, keys, wait, valueOf)
}

func getInTxn[T any](
	tx *Txn, keys []string, wait *lockWait, convert func(*generated.TxnFound) T,
) ([]T, error) {
	// The read is also under way between its parts.
	tx.reading.Add(1)
	defer tx.reading.Add(-1)
	return getInParts(keys, convert, func(part []string) (found []generated.TxnFound, err *Error) {
		err = tx.read(func() (err *Error) {
			found, err = tx.attemptState.get(part, wait)
			return err
		})
		return found, err
	})
}

// Scan iterates over a range, before the transaction ends. It takes [WithLimit], [WithReverse] and
// [WithKeysOnly]. It shows the transaction's writes as they are at this call, so a loop may change
// the range.
func (tx *Txn) Scan(keys Range, opts ...Option) *Iterator {
	var scan *openScan
	it := newIterator(keys, opts, func(q pageQuery) ([]scanned, string, error) {
		var results generated.TxnScanAnswer
		err := tx.read(func() *Error { return tx.page(scan, q, &results) })
		return pairsOf(&results), results.Page.ResumeKey, err.public()
	})
	tx.mu.Lock()
	defer tx.mu.Unlock()
	scan = tx.scans.begin(keys, len(tx.unsent))
	if it.err != nil || it.query.left == 0 {
		tx.scans.end(scan)
	}
	return it
}

// Put writes a key, as [Txn.Write] does. The options are those of [OpPut].
func (tx *Txn) Put(key string, value []byte, opts ...Option) error {
	return tx.Write(OpPut(key, value, opts...))
}

// Delete removes a key, as [Txn.Write] does. It takes a condition.
func (tx *Txn) Delete(key string, opts ...Option) error { return tx.Write(OpDelete(key, opts...)) }

// Write adds changes to the transaction. The commit repeats its error, so only code that may run
// after the transaction's end needs to check it. That code gets [ErrClosed].
func (tx *Txn) Write(ops ...Op) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for i := 0; i < len(ops) && tx.check() == nil; i++ {
		if mutation, err := ops[i].toMutation(); err != nil {
			tx.fail(err)
		} else {
			tx.buffer(mutation)
		}
	}
	return tx.check().public()
}

// Name returns the name of this attempt for [Client.Outcome]. The attempt must have changed a key.
func (tx *Txn) Name() (name TxnName, err error) {
	err = tx.read(func() *Error {
		if tx.name.Key == "" {
			return invalid("a transaction has no name before it changes a key")
		}
		err := tx.learnStart()
		if err == nil {
			name = tx.publishName()
		}
		return err
	}).public()
	return name, err
}

// Commit commits a transaction from [Client.Begin], and returns its timestamp. The transaction ends
// even if this fails. Within [Client.Transact], return nil from the function instead.
func (tx *Txn) Commit() (Timestamp, error) {
	tx.lockForCommit()
	defer tx.mu.Unlock()
	if tx.ended == nil && !tx.hasEnded {
		tx.fail(invalid("Transact commits when its function returns nil: do not call Commit"))
		return 0, tx.failure
	}
	defer tx.end()
	// A commit without writes makes no call, and endWith may not have seen the close yet.
	if tx.session.client.ctx.Err() != nil && !tx.hasEnded {
		tx.fail(errClientClosed)
	}
	if err := tx.check(); err != nil {
		return 0, err
	}
	committed, err := tx.commit()
	return committed, tx.session.client.notices.noteResult(err).public()
}

// Rollback gives the transaction up, without waiting for the store. It does nothing after the end.
func (tx *Txn) Rollback() {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.end()
}

func (tx *Txn) end() {
	if tx.hasEnded {
		return
	}
	tx.hasEnded = true
	tx.session.close()
	if tx.ended != nil {
		close(tx.ended)
	}
}

func (tx *Txn) check() *Error {
	if tx.hasEnded {
		return errTxnEnded
	}
	if tx.hasDroppedRead.Load() {
		return errReadDropped
	}
	return tx.failure
}

// fail notes the first error, and frees the locks unless the store can restart the transaction.
func (tx *Txn) fail(err *Error) {
	if tx.failure == nil {
		tx.failure = err
	}
	if tx.ended != nil || !err.Is(ErrConflict) {
		tx.session.release()
	}
}
