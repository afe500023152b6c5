package pinion

import (
	"context"
	"fmt"
	"testing"
)

// started runs a step in a goroutine, and returns the channel of its error.
func started(step func() error) <-chan error {
	ended := make(chan error, 1)
	go func() { ended <- step() }()
	return ended
}

func locking(tx *Txn, key string) func() error {
	return func() error { return errorOf(tx.Lock(key)) }
}

func getting(tx *Txn, key string) func() error {
	return func() error { return errorOf(tx.Get(key)) }
}

// readsInFlight returns -1 while a read has the mutex.
func readsInFlight(tx *Txn) int {
	if !tx.mu.TryLock() {
		return -1
	}
	defer tx.mu.Unlock()
	return tx.session.callsInFlight
}

// sent starts a step, and waits until it is in flight behind the earlier ones.
func (f fixture) sent(tx *Txn, step func() error) <-chan error {
	f.t.Helper()
	var before int
	f.eventually(func() bool { before = readsInFlight(tx); return before >= 0 })
	ended := started(step)
	f.eventually(func() bool { return readsInFlight(tx) > before })
	return ended
}

// owning returns a transaction that has locked a key.
func (f fixture) owning(key string) *Txn {
	owner := must(f.Begin(within(f.t, 5*patience)))
	must(owner.Lock(key))
	return owner
}

func TestConcurrentReadsAreSentBeforeAnyAnswer(t *testing.T) {
	f := newFixture(t)
	p := newProxy(t)
	client := connectTo(t, p.address())
	must(client.AtomicWrite(background, OpPut(f.key("scan"), []byte("v"))))
	tx := must(client.Begin(background))
	p.answers.Lock()
	var pairs *Iterator
	steps := []<-chan error{
		started(getting(tx, f.key("get"))),
		started(locking(tx, f.key("lock"))),
		started(func() error {
			pairs = tx.Scan(Prefix(f.key("scan")))
			pairs.Next()
			return pairs.Err()
		}),
	}
	f.eventually(func() bool { return readsInFlight(tx) == len(steps) })
	// The store has all of them: it has reached a lock that was sent last.
	steps = append(steps, f.sent(tx, locking(tx, f.key("last"))))
	f.eventually(func() bool {
		rival := must(f.Begin(background))
		defer rival.Rollback()
		return errorOf(rival.LockWithin(0, f.key("last"))) != nil
	})
	p.answers.Unlock()
	for _, step := range steps {
		f.ok(<-step)
	}
	f.equal(pairs.Value(), []byte("v"))
	must(tx.Commit())
}

func TestReadsInFlightSeeOnlyEarlierWrites(t *testing.T) {
	f := newFixture(t)
	owner, tx := f.owning(f.key("held")), must(f.Begin(background))
	steps := []<-chan error{f.sent(tx, locking(tx, f.key("held")))}
	values := make([]string, 3)
	for i := range values {
		value := &values[i]
		pairs := tx.Scan(Prefix(f.key("own")))
		tx.Put(f.key("own"), []byte(fmt.Sprint(i)))
		steps = append(steps, f.sent(tx, func() error {
			found, err := tx.Get(f.key("own"))
			pairs.Next()
			*value = string(pairs.Value()) + ">" + string(found)
			return err
		}))
	}
	owner.Rollback()
	for _, step := range steps {
		f.ok(<-step)
	}
	f.equal(values, []string{">0", "0>1", "1>2"})
	must(tx.Commit())
	f.equal(f.committed("own"), []byte("2"))
}

func TestALockThatGivesUpHarmsNoReadBehindIt(t *testing.T) {
	f := newFixture(t)
	f.owning(f.key("held"))
	p := newProxy(t)
	tx := must(connectTo(t, p.address()).Begin(background))
	must(tx.Get(f.key("a")))
	p.answers.Lock()
	limited := f.sent(tx, func() error { return errorOf(tx.LockWithin(0, f.key("held"))) })
	behind := f.sent(tx, locking(tx, f.key("a")))
	p.answers.Unlock()
	f.fails(<-limited, ErrLockHeld)
	f.ok(<-behind)
	tx.Put(f.key("a"), nil)
	must(tx.Commit())
}

func TestAConflictFailsTheReadsBehindItAndRunsTheFunctionAgain(t *testing.T) {
	f := newFixture(t)
	owner, runs := f.owning(f.key("a")), 0
	var behind <-chan error
	must(f.Transact(background, func(tx *Txn) error {
		value := must(tx.Get(f.key("a")))
		if runs++; runs > 1 {
			return tx.Put(f.key("copy"), value)
		}
		lock := f.sent(tx, locking(tx, f.key("a")))
		tx.Put(f.key("stale"), nil)
		behind = f.sent(tx, getting(tx, f.key("b")))
		owner.Put(f.key("a"), []byte("new"))
		must(owner.Commit())
		// The function does not wait for its other read.
		return f.fails(<-lock, ErrConflict)
	}))
	f.equal(<-behind != nil, true)
	f.equal(runs, 2)
	f.equal([][]byte{f.committed("copy"), f.committed("stale")}, [][]byte{[]byte("new"), nil})
}

func TestALostConnectionFailsAllReadsAndRunsTheFunctionAgain(t *testing.T) {
	f := newFixture(t)
	f.owning(f.key("held"))
	p, runs := newProxy(t), 0
	must(connectTo(t, p.address()).Transact(background, func(tx *Txn) error {
		if runs++; runs > 1 {
			return getting(tx, f.key("a"))()
		}
		lock := f.sent(tx, locking(tx, f.key("held")))
		get := f.sent(tx, getting(tx, f.key("a")))
		p.leadTo(address)
		f.fails(<-lock, ErrUnavailable)
		return f.fails(<-get, ErrUnavailable)
	}))
	f.equal(runs, 2)
}

func TestTheEndOfATransactionEndsItsReadsAndFreesItsLocks(t *testing.T) {
	f := newFixture(t)
	f.owning(f.key("held"))
	var steps []<-chan error
	wait := func(tx *Txn) {
		must(tx.Lock(f.key("a")))
		tx.Put(f.key("a"), nil)
		steps = append(steps, f.sent(tx, locking(tx, f.key("held"))))
		steps = append(steps, f.sent(tx, getting(tx, f.key("b"))))
	}
	tx := must(f.Begin(background))
	wait(tx)
	tx.Rollback()
	tx = must(f.Begin(background))
	wait(tx)
	f.fails(errorOf(tx.Commit()), context.Canceled)
	_, err := f.Transact(background, func(tx *Txn) error { wait(tx); return nil })
	f.fails(err, context.Canceled)
	for _, step := range steps {
		f.fails(<-step, ErrClosed)
	}
	f.equal(must(must(f.Begin(background)).Lock(f.key("a"))), [][]byte{nil})
}

func TestReadsBehindALockLeaveRoomForItsOwner(t *testing.T) {
	f := alone(t, WithTimeout(5*patience))
	owner := f.owning(f.key("held"))
	// Together they have more reads than a store takes from one connection.
	const waiters, reads = 20, txnReadsMax + 6
	var all []*Txn
	var steps []<-chan error
	for len(all) < waiters {
		tx := must(f.Begin(background))
		all = append(all, tx)
		lock := f.sent(tx, locking(tx, f.key("held")))
		var gets []<-chan error
		for len(gets) < reads {
			gets = append(gets, started(getting(tx, f.key("a"))))
		}
		// A get counts once as a whole, and once for its part.
		f.eventually(func() bool { return tx.reading.Load() == 2*(1+reads) })
		steps = append(steps, started(func() error {
			defer tx.Rollback()
			err := <-lock
			for i := 0; i < reads && err == nil; i++ {
				err = <-gets[i]
			}
			return err
		}))
	}
	f.eventually(func() bool { return readsInFlight(all[0]) == txnReadsMax })
	f.equal(f.stores.current.Load().conn.Activity().Unanswered < 2*crowdedLinkCalls, true)
	owner.Put(f.key("held"), nil)
	must(owner.Commit())
	for _, step := range steps {
		f.ok(<-step)
	}
}
