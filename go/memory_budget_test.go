package pinion

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"
)

var sixteenthMiB = make([]byte, 64<<10)

func (f fixture) putMiB(tx *Txn, name any, count int) {
	for i := 0; i < 16*count; i++ {
		tx.Put(f.key(fmt.Sprint(name, "/", i)), sixteenthMiB)
	}
}

// hold returns a transaction whose writes the store has.
func (f fixture) hold(name string, countMiB int) *Txn {
	tx := must(f.Begin(background))
	f.putMiB(tx, name, countMiB)
	must(tx.Get(f.key(name)))
	return tx
}

// keepWaiters lets no waiter go on because the holders are idle, or the machine is slow.
func (f fixture) keepWaiters() {
	m := &f.admission.memoryBudget
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stallTime = 10 * patience
}

func (f fixture) awaitHolders(members, waiters int) {
	f.t.Helper()
	m := &f.admission.memoryBudget
	f.eventually(func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		waiting, held := 0, 0
		for _, h := range m.members {
			held += h.heldBytes
			if h.wantedBytes > 0 {
				waiting++
			}
		}
		return len(m.members) == members && waiting == waiters && m.bytes == held
	})
}

func inBackground(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

func (f fixture) writeInBackground(ctx context.Context, name string, countMiB int) <-chan error {
	return inBackground(func() error {
		return errorOf(f.Transact(ctx, func(tx *Txn) error {
			f.putMiB(tx, name, countMiB)
			return nil
		}))
	})
}

func TestLargeTransactionsTakeTurns(t *testing.T) {
	const count = 12
	for _, locks := range []bool{false, true} {
		f := alone(t, WithTimeout(5*patience))
		f.keepWaiters()
		var tries atomic.Int64
		f.crowd(count, func(i int) error {
			return errorOf(f.Transact(background, func(tx *Txn) (err error) {
				tries.Add(1)
				if locks {
					_, err = tx.Lock(f.key(i))
				}
				f.putMiB(tx, i, 4)
				return err
			}))
		})
		f.equal(tries.Load(), int64(count))
		f.awaitHolders(0, 0)
	}
}

func TestANestedTransactionPassesThoseThatWaitForItsParent(t *testing.T) {
	f := alone(t)
	parent := f.hold("parent", 10)
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	other := f.writeInBackground(ctx, "other", 8)
	f.awaitHolders(2, 1)
	f.ok(<-f.writeInBackground(background, "nested", 1))
	must(parent.Commit())
	f.ok(<-other)
	f.awaitHolders(0, 0)
}

func TestATransactionDoesNotWaitForAnIdleHolderForEver(t *testing.T) {
	f := alone(t)
	// The client counts both writes of each key, and the store only the last.
	idle := f.hold("idle", 8)
	f.putMiB(idle, "idle", 8)
	must(idle.Get(f.key("idle")))
	f.ok(<-f.writeInBackground(background, "other", 1))
	idle.Rollback()
	f.awaitHolders(0, 0)
}

func TestSmallTransactionsAndTheOldestHolderPassTheWaiters(t *testing.T) {
	f := alone(t)
	oldest := f.hold("oldest", 8)
	f.keepWaiters()
	waiter := f.writeInBackground(background, "waiter", 8)
	f.awaitHolders(2, 1)
	func() {
		f.admission.memoryBudget.mu.Lock()
		defer f.admission.memoryBudget.mu.Unlock()
		must(f.Transact(background, func(tx *Txn) error {
			tx.Put(f.key("small"), nil)
			return nil
		}))
	}()
	f.putMiB(oldest, "more", 1)
	must(oldest.Commit())
	f.ok(<-waiter)
}

func TestTheOwnerOfALockPassesTheWaiters(t *testing.T) {
	f := alone(t)
	owner := must(f.Begin(background))
	must(owner.Lock(f.key("lock")))
	rival := f.hold("rival", 10)
	locked := inBackground(func() error { return errorOf(rival.Lock(f.key("lock"))) })
	f.keepWaiters()
	waiter := f.writeInBackground(background, "waiter", 8)
	f.awaitHolders(2, 1)
	f.putMiB(owner, "owner", 1)
	must(owner.Commit())
	<-locked
	rival.Rollback()
	f.ok(<-waiter)
}

func TestATransactionOverTheLimitIsTooLargeAmongOthers(t *testing.T) {
	f := alone(t)
	holder := f.hold("holder", 4)
	f.keepWaiters()
	huge := f.writeInBackground(background, "huge", 17)
	f.awaitHolders(2, 1)
	holder.Rollback()
	f.fails(<-huge, ErrTooLarge)
	f.awaitHolders(0, 0)
}

func TestAWaitForMemoryEndsWithItsContextOrTheClient(t *testing.T) {
	f := alone(t)
	f.hold("holder", 12)
	f.keepWaiters()
	late := f.writeInBackground(within(t, 300*time.Millisecond), "late", 4)
	f.fails(<-late, ErrTimedOut, context.DeadlineExceeded)
	ctx, cancel := context.WithCancel(background)
	canceled := f.writeInBackground(ctx, "canceled", 4)
	closed := f.writeInBackground(background, "closed", 4)
	f.awaitHolders(3, 2)
	cancel()
	f.fails(<-canceled, context.Canceled)
	f.Close()
	f.fails(<-closed, ErrClosed)
	f.awaitHolders(0, 0)
}

func TestMemoryComesBackAfterAnErrorAPanicAndAConflict(t *testing.T) {
	f := alone(t)
	own := errors.New("own")
	run := func(last func() error) (err error) {
		defer f.awaitHolders(0, 0)
		defer func() {
			if recover() == own {
				err = own
			}
		}()
		return errorOf(f.Transact(background, func(tx *Txn) error {
			f.awaitHolders(0, 0)
			must(tx.Get(f.key("a/0")))
			f.putMiB(tx, "a", 1)
			must(tx.Get(f.key("a")))
			f.awaitHolders(1, 0)
			return last()
		}))
	}
	f.equal(run(func() error { return own }), own)
	f.equal(run(func() error { panic(own) }), own)
	tries := 0
	f.ok(run(func() error {
		if tries++; tries == 1 {
			must(f.AtomicWrite(background, OpPut(f.key("a/0"), nil)))
		}
		return nil
	}))
	f.equal(tries, 2)
}
