package pinion

import (
	"testing"
	"time"
)

func TestTakingBackAPutSparesTheNextHolderOfTheLease(t *testing.T) {
	f := newFixture(t)
	session := must(f.HoldLease(background, time.Hour))
	name := f.key("a")
	var put TxnName
	must(f.Transact(background, func(tx *Txn) (err error) {
		tx.Put(name, nil, WithLease(session.ID()))
		put, err = tx.Name()
		return err
	}))
	b := newBudget(background, f.timeout)
	joined, err := f.join(&b, session.ID())
	f.ok(err.public())
	takeBack := f.takeBackChore(joined, put)
	f.equal(takeBack(), true)
	next := must(f.TryLock(background, name, WithLease(session.ID())))
	f.equal(takeBack(), true)
	f.ok(next.Unlock(background))
	f.fails(next.Unlock(background), ErrLeaseEnded)
	f.ok(session.Revoke(background))
}

func TestALockThatIsLostByItsTimeFreesItsKey(t *testing.T) {
	f := newFixture(t)
	session := WithLease(must(f.Grant(background, time.Hour)))
	f.fails(errorOf(f.Lock(background, f.key("a"), session, lasting)), ErrInvalidArgument)
	lock := must(f.Lock(background, f.key("a"), session))
	f.renewals.mu.Lock()
	lock.lease.since -= time.Hour
	f.renewals.mu.Unlock()
	<-lock.Done()
	f.ok(must(f.Lock(background, f.key("a"), session)).Unlock(background))
}

func TestATransactionThatIgnoresTheLossOfItsLockDoesNotCommit(t *testing.T) {
	f := newFixture(t)
	session := WithLease(must(f.Grant(background, time.Hour)))
	lock := must(f.Lock(background, f.key("a"), session))
	must(f.AtomicWrite(background, OpDelete(f.key("a"))))
	_, err := f.Transact(background, func(tx *Txn) error {
		tx.DemandLock(lock)
		tx.Put(f.key("b"), nil)
		return nil
	})
	f.fails(err, ErrLeaseEnded)
}
