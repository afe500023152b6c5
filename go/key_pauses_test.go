package pinion

import (
	"context"
	"fmt"
	"testing"
	"time"
)

func TestAPausedKeyTakesNoMoreTransactionsThanItsQueueHas(t *testing.T) {
	f := newFixture(t)
	key, keys := f.key("busy"), &f.admission.keys
	owner, refused := must(f.Begin(background)), must(f.Begin(background))
	must(owner.Lock(f.key("other"), key))
	refusal := &Error{class: ErrConflict, Code: queueTooLong, Key: key}
	refused.session.noteLockError(refusal, true)
	paused := keys.paused[key]
	f.equal(paused.bound, 1)
	paused.end += time.Hour
	keys.paused[key] = paused

	lock := func(ctx context.Context, key string) error {
		return errorOf(f.Transact(ctx, func(tx *Txn) error { return errorOf(tx.Lock(key)) }))
	}
	f.equal(f.fails(lock(background, key), ErrConflict).Code, queueTooLong)
	f.ok(lock(background, f.key("free")))
	f.fails(errorOf(must(f.Begin(background)).LockWithin(0, key)), ErrLockHeld)
	f.equal(keys.enter(key, 3*patience, true), (*Error)(nil))
	keys.leave(key)
	owner.Rollback()
	f.ok(lock(background, key))
	f.equal(len(keys.inFlight), 0)
}

func TestPausedKeysAreBoundedAndTheirPausesEnd(t *testing.T) {
	f := newFixture(t)
	keys := &f.admission.keys
	for i := 0; i <= pausedKeysMax; i++ {
		keys.noteRefusal(&Error{Key: fmt.Sprint(i)}, time.Hour)
	}
	f.equal(len(keys.paused) <= pausedKeysMax, true)
	f.eventually(func() bool { return keys.enter("0", time.Hour, true) == nil })
	keys.noteRefusal(&Error{Key: "new"}, time.Hour)
	f.equal(keys.paused["new"].refusal != nil, true)
}

func TestAStoresRefusalPausesItsKey(t *testing.T) {
	f := newFixture(t)
	key := f.key("busy")
	hold := func(tx *Txn) error {
		_, err := tx.Lock(key)
		time.Sleep(100 * time.Millisecond)
		return err
	}
	f.eventually(func() bool {
		f.crowd(20, func(int) error {
			_, _ = f.Transact(within(t, time.Second), hold)
			return nil
		})
		return f.admission.keys.paused[key].refusal != nil
	})
}
