package pinion

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"
)

func TestASnapshotKeepsItsTimestamp(t *testing.T) {
	f := newFixture(t)
	keys, puts := make([]string, 2*getKeysMax+1), []Op{}
	for i := range keys {
		keys[i] = f.key(1000 + i)
		puts = append(puts, OpPut(keys[i], []byte("old")))
	}
	written := must(f.AtomicWrite(background, puts...))
	snapshot := f.Snapshot(WithReplicas())
	must(snapshot.Get(background, keys[0]))
	f.equal(snapshot.Timestamp() >= written, true)
	f.equal(must(f.TxnDeleteRange(background, Prefix(f.prefix))), uint64(len(keys)))
	for _, old := range []*Snapshot{snapshot, f.Snapshot(AtTimestamp(written))} {
		f.equal(must(old.BatchGet(background, keys...))[len(keys)-1], []byte("old"))
		last := old.Scan(background, Prefix(f.prefix), WithReverse(), WithLimit(1))
		f.equal(f.pairs(last), "1512=old")
	}
	f.equal(f.pairs(f.Snapshot().Scan(background, Prefix(f.prefix))), "")
}

func TestComputedChangesAndConditions(t *testing.T) {
	f := newFixture(t)
	number, text := f.key("number"), f.key("text")
	first := must(f.AtomicWrite(background, OpAdd(number, -5), OpAppend(text, []byte("a"))))
	must(f.AtomicWrite(background, OpMax(number, 7), OpCheck(text, IfUnchangedSince(first))))
	isA := IfEquals([]byte("a"))
	must(f.AtomicWrite(background, OpMin(number, 6, IfExists()), OpCheck(text, isA)))
	for class, op := range map[error]Op{
		ErrOutOfBounds:     OpAdd(number, 2, WithBounds(0, 7)),
		ErrNotANumber:      OpAdd(text, 1),
		ErrConditionFailed: OpDelete(number, IfUnchangedSince(first)),
	} {
		f.equal(f.fails(errorOf(f.AtomicWrite(background, op)), class).Key, op.mutation.Key)
	}
	f.equal(f.pairs(f.Snapshot().Scan(background, Prefix(f.prefix))), "number=6 text=a")
}

func TestATransactionCopiesItsWritesAndReadsThem(t *testing.T) {
	f := newFixture(t)
	must(f.Transact(background, func(tx *Txn) error {
		buffer := []byte("1")
		tx.Put(f.key("b"), buffer)
		buffer[0] = '2'
		tx.Put(f.key("a"), buffer)
		f.equal(f.pairs(tx.Scan(Prefix(f.prefix))), "a=2 b=1")
		locked := must(tx.Lock(f.key("b"), f.key("c"), f.key("a"), f.key("b")))
		f.equal(fmt.Sprintf("%s", locked), "[1  2 1]")
		return nil
	}))
	f.equal(f.committed("b"), []byte("1"))
}

func TestAFunctionThatGoesWrongCommitsNothingAndKeepsNoLock(t *testing.T) {
	f := newFixture(t)
	own := errors.New("own")
	run := func(last func(*Txn) error) (err error) {
		defer func() {
			if recover() != nil {
				err = own
			}
		}()
		return errorOf(f.Transact(background, func(tx *Txn) error {
			must(tx.Lock(f.key("a")))
			tx.Put(f.key("a"), nil)
			return last(tx)
		}))
	}
	f.equal(run(func(*Txn) error { return own }), own)
	f.equal(run(func(*Txn) error { panic(own) }), own)
	f.fails(run(func(tx *Txn) error { tx.Rollback(); return nil }), ErrClosed)
	f.fails(run(func(tx *Txn) error { tx.Commit(); return nil }), ErrInvalidArgument)
	f.fails(run(func(tx *Txn) error { tx.Write(Op{}); return nil }), ErrInvalidArgument)
	f.fails(run(func(tx *Txn) error {
		tx.Put(f.key("b"), make([]byte, 40<<20))
		tx.Get(f.key("b"))
		return nil
	}), ErrTooLarge)
	f.equal(f.committed("a"), []byte(nil))
	f.equal(len(f.admission.transactions), 0)
}

func TestATransactionThatEndsDuringAReadCommitsNothing(t *testing.T) {
	f := newFixture(t)
	p := newProxy(t)
	client := connectTo(t, p.address())
	// The answer to the read comes only when the transaction's end waits for it.
	leaveRead := func(tx *Txn) {
		must(tx.Get(f.key("debit")))
		tx.Put(f.key("debit"), nil)
		p.answers.Lock()
		go tx.Get(f.key("credit"))
		f.eventually(func() bool { return tx.reading.Load() > 0 })
		go func() {
			defer p.answers.Unlock()
			for !tx.hasDroppedRead.Load() {
				time.Sleep(5 * time.Millisecond)
			}
		}()
	}
	runs := 0
	f.fails(errorOf(client.Transact(background, func(tx *Txn) error {
		runs++
		leaveRead(tx)
		return nil
	})), context.Canceled)
	f.equal(runs, 1)
	tx := must(client.Begin(background))
	leaveRead(tx)
	f.fails(errorOf(tx.Commit()), context.Canceled)
	f.equal(f.committed("debit"), []byte(nil))
}

func TestAWriteAfterTheEndOfItsTransactionFails(t *testing.T) {
	f := newFixture(t)
	tx := must(f.Begin(background))
	f.ok(tx.Put(f.key("a"), nil))
	must(tx.Commit())
	f.fails(tx.Put(f.key("b"), nil), ErrClosed)
	f.fails(tx.Delete(f.key("a")), ErrClosed)
}

func TestAConflictOfOneAttemptAndItsOutcome(t *testing.T) {
	f := newFixture(t)
	winner, loser := must(f.Begin(background)), must(f.Begin(background))
	must(loser.Get(f.key("a")))
	loser.Put(f.key("a"), []byte("loser"))
	winner.Put(f.key("a"), []byte("winner"))
	won, lost := must(winner.Name()), must(loser.Name())
	committed := must(winner.Commit())
	conflict := f.fails(errorOf(loser.Commit()), ErrConflict)
	f.equal([]any{conflict.Key, conflict.Retryable}, []any{f.key("a"), true})
	f.equal(must(f.Outcome(background, must(ParseTxnName(won.String())))), committed)
	f.equal(must(f.Outcome(background, lost)), Timestamp(0))
	f.fails(errorOf(winner.Get(f.key("a"))), ErrClosed)
}

func TestASerializableTransactionRunsAgainIfItsReadHasChanged(t *testing.T) {
	f := newFixture(t)
	attempts := 0
	must(f.Transact(background, func(tx *Txn) error {
		seen, err := tx.Get(f.key("read"))
		if attempts++; attempts == 1 {
			must(f.AtomicWrite(background, OpPut(f.key("read"), []byte("new"))))
		}
		tx.Put(f.key("copy"), seen)
		return err
	}, WithSerializable(), WithStrict()))
	f.equal(f.committed("copy"), []byte("new"))
}

func TestTheEndOfAContextFreesLocksAndEndsWaits(t *testing.T) {
	f := newFixture(t, WithTimeout(10*patience))
	ctx, cancel := context.WithCancel(background)
	owner := must(f.Begin(ctx))
	must(owner.Lock(f.key("b")))
	// The waiter has "a" while it waits for "b".
	waiting, giveUp := context.WithCancel(background)
	waiter := must(f.Begin(waiting))
	must(waiter.Lock(f.key("a")))
	time.AfterFunc(50*time.Millisecond, giveUp)
	f.fails(errorOf(waiter.Lock(f.key("b"))), context.Canceled)
	next := must(f.Begin(within(t, patience)))
	must(next.Lock(f.key("a")))
	cancel()
	must(next.Lock(f.key("b")))
	f.fails(errorOf(owner.Commit()), context.Canceled)
}

func TestASleepingTransactionKeepsItsLocks(t *testing.T) {
	f := newFixture(t)
	sleeper := must(f.Begin(background))
	must(sleeper.Lock(f.key("a")))
	// Without heartbeats the lock would end after 3 s.
	rival := must(connect(t).Begin(within(t, 4*time.Second)))
	f.equal(errorOf(rival.Lock(f.key("a"))) != nil, true)
	sleeper.Put(f.key("a"), nil)
	must(sleeper.Commit())
}

func TestMoreTransactionsThanAConnectionTakes(t *testing.T) {
	// The last transaction waits for all others.
	f := alone(t, WithTimeout(5*patience))
	const keys, each = 50, 24
	f.crowd(keys*each, func(i int) error {
		return errorOf(f.Transact(background, func(tx *Txn) error {
			value, err := tx.Get(f.key(i % keys))
			count, _ := strconv.Atoi(string(value))
			tx.Put(f.key(i%keys), []byte(strconv.Itoa(count+1)))
			return err
		}))
	})
	for i := 0; i < keys; i++ {
		f.equal(string(f.committed(strconv.Itoa(i))), strconv.Itoa(each))
	}
}

func TestAScanEndsAtTheStoreWithItsLimit(t *testing.T) {
	f := newFixture(t)
	must(f.AtomicWrite(background, OpPut(f.key("a"), []byte("1")), OpPut(f.key("b"), nil)))
	must(f.Transact(background, func(tx *Txn) error {
		// Together these values exceed a transaction's size.
		for i := 0; i < 20; i++ {
			pairs := tx.Scan(Prefix(f.prefix), WithLimit(1))
			tx.Put(f.key("0"), nil)
			tx.Put(f.key("z"), make([]byte, 1<<20))
			f.equal(f.pairs(pairs), "a=1")
			tx.Delete(f.key("0"))
		}
		return nil
	}))
}

func TestTransactDoesNotRetryAfterALocksLimit(t *testing.T) {
	f := newFixture(t)
	owner := must(f.Begin(background))
	defer owner.Rollback()
	must(owner.Lock(f.key("held")))
	runs := 0
	_, err := f.Transact(background, func(tx *Txn) error {
		runs++
		f.fails(errorOf(tx.LockWithin(-1, f.key("free"))), ErrInvalidArgument)
		must(tx.LockWithin(0, f.key("free")))
		return errorOf(tx.LockWithin(time.Millisecond, f.key("held")))
	})
	held := f.fails(err, ErrLockHeld)
	f.equal([]any{runs, held.Code, held.Retryable}, []any{1, waitLimit, false})
}
