package pinion

import (
	"context"
	"testing"
	"time"

	"pinion.invalid/pinion/internal/rpc"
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

func TestEachRefusalLowersTheBoundAndProlongsThePause(t *testing.T) {
	f := newFixture(t)
	open := f.begun(3)
	f.refuse(open[0], time.Hour)
	f.equal(f.admission.pauses.running.Load().bound, int64(2))
	f.refuse(open[1], 2*time.Hour)
	running := f.admission.pauses.running.Load()
	f.equal(running.bound, int64(1))
	f.equal(running.end > rpc.Now()+time.Hour, true)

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

func TestARefusalBoundsTheWorkThatIsThenInFlight(t *testing.T) {
	f := newFixture(t)
	open := f.begun(4)
	f.refuse(open[0], time.Hour)
	open[1].Rollback()
	open[2].Rollback()
	f.refuse(open[3], time.Hour)
	f.equal(f.admission.pauses.running.Load().bound, int64(0))
}

func TestATimeoutLowersTheBoundAndDoesNotProlongThePause(t *testing.T) {
	f := newFixture(t)
	open := f.begun(3)
	f.refuse(open[0], time.Hour)
	end := f.admission.pauses.running.Load().end
	must(f.Begin(context.WithValue(within(t, time.Second), depthKey{}, 1)))
	open[1].Rollback()
	f.eventually(func() bool { return f.admission.pauses.inFlight.Load() == 1 })
	running := f.admission.pauses.running.Load()
	f.equal([]any{running.bound, running.end}, []any{int64(1), end})
}

func TestTheBoundDoublesAfterThePauseAndThenEnds(t *testing.T) {
	p := pause{refusal: &Error{retryAfter: 80}, bound: 2, end: 100}
	for now, wanted := range map[time.Duration][2]int64{
		99: {2, 100}, 100: {3, 110}, 110: {6, 120}, 179: {384, 180}, 180: {0, 0},
	} {
		bound, risesAt := p.boundAt(now)
		fixture{t: t}.equal([2]int64{bound, int64(risesAt)}, wanted)
	}
}

func TestHeldWorkWaitsForARiseOnlyInAQuarterOfItsTime(t *testing.T) {
	f := newFixture(t)
	f.refuse(f.begun(1)[0], time.Hour)
	running := *f.admission.pauses.running.Load()
	late := newBudget(background, 2*time.Hour)
	late.deadline -= 31 * time.Minute
	f.equal(f.admission.awaitRise(&running, running.end, &late), running.refusal)

	running.end = rpc.Now() + 50*time.Millisecond
	f.admission.pauses.running.Store(&running)
	must(f.AtomicWrite(background, OpPut(f.key("a"), nil)))
	f.equal(rpc.Now() >= running.end, true)
}

func TestOnlyARetryBeginsWithAnAge(t *testing.T) {
	f := newFixture(t)
	var hasAge []bool
	must(f.Transact(background, func(tx *Txn) error {
		must(tx.Get(f.key("a")))
		if hasAge = append(hasAge, tx.session.begin.AgeUs > 0); len(hasAge) == 1 {
			tx.fail(newError(ErrUnavailable, "a lost store"))
		}
		return nil
	}))
	f.equal(hasAge, []bool{false, true})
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
