package pinion

import (
	"context"
	"testing"
	"time"
)

// refuse plays a transaction that an overloaded store refuses.
func (f fixture) refuse(tx *Txn, length time.Duration) {
	err := ofKind(kind{"serverBusy", ErrUnavailable}, "")
	err.retryAfter = length
	tx.session.budget.place.noteError(f.stores.current.Load(), err)
	f.equal(err.isOverload, true)
	tx.Rollback()
}

// begun returns transactions of a client that has a link.
func (f fixture) begun(count int) (all []*Txn) {
	must(f.Get(background, f.key("a")))
	for len(all) < count {
		all = append(all, must(f.Begin(background)))
	}
	return all
}

// held starts an atomic write, and returns when that waits in a pause.
func (f fixture) held(ctx context.Context) <-chan error {
	ended, asked := make(chan error, 1), make(chan struct{}, 1)
	go func() { ended <- errorOf(f.AtomicWrite(awaited{ctx, asked}, OpPut(f.key("held"), nil))) }()
	<-asked
	return ended
}

// An awaited context tells when a caller asks for its channel.
type awaited struct {
	context.Context
	asked chan struct{}
}

func (a awaited) Done() <-chan struct{} {
	select {
	case a.asked <- struct{}{}:
	default:
	}
	return a.Context.Done()
}

func TestOnlyAPauseOfTheWholeTimeoutIsAnOverload(t *testing.T) {
	f := newFixture(t)
	f.begun(0)
	isOverload := func(code string, pause time.Duration, timeouts ...time.Duration) bool {
		p := place{pauses: &f.admission.pauses}
		for _, timeout := range timeouts {
			p.noteTimeout(timeout)
		}
		err := &Error{Kind: "serverBusy", Code: code, retryAfter: pause}
		p.noteError(f.stores.current.Load(), err)
		return err.isOverload
	}
	short := 100 * time.Millisecond
	f.equal(isOverload("", short, short), true)
	f.equal(isOverload("", short, time.Second), false)
	f.equal(isOverload("", short, time.Second, short), false)
	f.equal(isOverload("", time.Second, patience, time.Second), true)
	f.equal(isOverload(rateLimited, time.Second, time.Second), false)
}

func TestEachRefusalLowersTheBoundOfOnePause(t *testing.T) {
	f := newFixture(t)
	open := f.begun(3)
	f.refuse(open[0], time.Hour)
	running := f.admission.pauses.running.Load()
	f.equal(running.bound.Load(), int64(2))
	f.refuse(open[1], 2*time.Hour)
	f.equal(f.admission.pauses.running.Load() == running, true)
	f.equal(running.bound.Load(), int64(1))

	put := OpPut(f.key("a"), nil)
	_, err := f.AtomicWrite(within(t, time.Millisecond), put)
	f.equal(f.fails(err, ErrUnavailable).Kind, "serverBusy")
	open[2].Rollback()
	must(f.Transact(background, func(*Txn) error {
		must(f.AtomicWrite(background, put))
		return errorOf(f.Transact(background, func(tx *Txn) error { return tx.Write(put) }))
	}))
	f.equal(f.admission.pauses.inFlight.Load(), int64(0))
}

func TestHeldWorkNeedsThePausesLengthAtItsEnd(t *testing.T) {
	f := newFixture(t)
	f.refuse(f.begun(1)[0], 10*time.Minute)
	short, long := f.held(background), f.held(within(t, time.Hour))
	f.equal(len(f.admission.atomicWrites), 0)
	f.admission.pauses.running.Load().timer.Reset(0)
	f.fails(<-short, ErrUnavailable)
	f.ok(<-long)
}

func TestOnlyAMoveToAnotherStoreEndsAPause(t *testing.T) {
	f := newFixture(t)
	f.refuse(f.begun(1)[0], time.Hour)
	f.equal(f.stores.replace(f.stores.current.Load()), true)
	f.equal(f.admission.pauses.running.Load() != nil, true)
	held := f.held(within(t, 2*time.Hour))
	f.admission.pauses.noteMove(&link{})
	f.ok(<-held)
}

func TestCancellationAndCloseEndTheWaitInAPause(t *testing.T) {
	f := newFixture(t)
	f.refuse(f.begun(1)[0], time.Hour)
	ctx, cancel := context.WithCancel(background)
	canceled, closed := f.held(ctx), f.held(background)
	cancel()
	f.fails(<-canceled, context.Canceled)
	f.equal(f.committed("held") == nil, true)
	f.Close()
	f.fails(<-closed, ErrClosed)
}
