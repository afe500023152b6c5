package pinion

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"
)

// A lease with this option outlasts any stall of a busy machine.
var lasting = WithTTL(time.Hour)

func (f fixture) waiters(name string) int {
	f.waitQueues.mu.Lock()
	defer f.waitQueues.mu.Unlock()
	if queue := f.waitQueues.byName[name]; queue != nil {
		return len(queue.tickets)
	}
	return 0
}

func TestAFirstWaiterLearnsThatManyEarlierOnesHaveCome(t *testing.T) {
	f := newFixture(t)
	queue := &waitQueue{}
	for lease := uint64(0); lease <= queueNamedMax; lease++ {
		queue.tickets = append(queue.tickets, &ticket{lease: lease})
	}
	latest := queue.tickets[queueNamedMax]
	latest.status.isFirst = true
	request := f.waitQueues.nextRequest("displaced", queue, []uint64{latest.lease}, func() {})
	f.equal(request.Leaving, []uint64{latest.lease})
	f.equal(latest.status.isFirst, false)
}

func TestTheCallsOnALease(t *testing.T) {
	f := newFixture(t)
	id := must(f.Grant(background, time.Hour))
	must(f.AtomicWrite(background, OpPut(f.key("a"), nil, WithLease(id)), OpDemandLease(id)))
	f.equal(must(f.KeepAliveOnce(background, id)).TTL, time.Hour)
	f.equal(must(f.DescribeLease(background, id)).Keys, []string{f.key("a")})
	var listed []LeaseID
	for _, info := range must(f.Leases(background)) {
		listed = append(listed, info.ID)
	}
	f.equal(contains(listed, id), true)
	f.ok(f.Revoke(background, id))
	f.equal(f.committed("a"), []byte(nil))
	for _, err := range []error{
		f.Revoke(background, id),
		errorOf(f.KeepAliveOnce(background, id)),
		errorOf(f.AtomicWrite(background, OpPut(f.key("a"), nil), OpDemandLease(id))),
	} {
		f.equal(f.fails(err, ErrLeaseEnded).Lease, id)
	}
}

func TestALeaseOutlastsTheContextOfItsGrant(t *testing.T) {
	f := newFixture(t)
	ctx, cancel := context.WithCancel(background)
	lease := must(f.HoldLease(ctx, time.Hour))
	cancel()
	makeDue := func() {
		f.renewals.mu.Lock()
		defer f.renewals.mu.Unlock()
		lease.since -= lease.ttl / 2
	}
	granted := bootTime()
	makeDue()
	f.eventually(func() bool {
		f.renewals.mu.Lock()
		defer f.renewals.mu.Unlock()
		return lease.since > granted
	})
	f.ok(connect(t).Revoke(background, lease.ID()))
	makeDue()
	<-lease.Done()
}

func TestAKeepAliveCountsEvenIfItsAnswerIsSlow(t *testing.T) {
	f, slow := newFixture(t), newProxy(t)
	client := connectTo(t, slow.listener.Addr().String())
	lease := must(client.HoldLease(background, time.Hour))
	granted, first := bootTime(), client.stores.current.Load()
	// No other connection will succeed, so only the first keep-alive can renew the lease.
	slow.listener.Close()
	slow.answers.Lock()
	client.renewals.mu.Lock()
	lease.since -= lease.ttl / 2
	client.renewals.mu.Unlock()
	f.eventually(func() bool {
		client.stores.mu.Lock()
		defer client.stores.mu.Unlock()
		return client.stores.spare.usedAt != 0
	})
	slow.answers.Unlock()
	f.eventually(func() bool {
		client.renewals.mu.Lock()
		defer client.renewals.mu.Unlock()
		return lease.since > granted
	})
	f.equal(first.isUsable(), true)
}

func TestAWaiterGetsNoLockThatIsAlreadyLost(t *testing.T) {
	f := newFixture(t)
	blocker := must(connect(t).Begin(background))
	must(blocker.Lock(f.prefix))
	taken := make(chan *Lock)
	go func() { taken <- must(f.Lock(background, f.prefix, lasting)) }()
	f.eventually(func() bool { return len(f.admission.transactions) > 0 })
	// As if no keep-alive had been answered while the put of the key waits.
	f.renewals.loseAll()
	blocker.Rollback()
	f.ok((<-taken).Proclaim(background, nil))
}

func TestWaitersGetALockInTheOrderOfTheirArrival(t *testing.T) {
	f := newFixture(t)
	const waiters = queueNamedMax + 4
	held, order := must(f.Lock(background, f.prefix, lasting)), make(chan int)
	for i := 0; i < waiters; i++ {
		go func(i int) {
			lock := must(f.Lock(background, f.prefix, lasting))
			order <- i
			lock.Unlock(background)
		}(i)
		f.eventually(func() bool { return f.waiters(f.prefix) == i+1 })
	}
	f.equal(f.fails(errorOf(connect(t).TryLock(background, f.prefix)), ErrLockHeld).Key, f.prefix)
	f.ok(held.Unlock(background))
	for i := 0; i < waiters; i++ {
		f.equal(<-order, i)
	}
}

func TestALockHasOneHolderAndRisingFences(t *testing.T) {
	f := newFixture(t)
	clients := []*Client{f.Client, connect(t), connect(t)}
	var holders, fence atomic.Int64
	f.crowd(30, func(i int) error {
		lock, err := clients[i%len(clients)].Lock(background, f.prefix, lasting)
		if err != nil {
			return err
		}
		if holders.Add(1) != 1 || fence.Swap(int64(lock.Fence())) >= int64(lock.Fence()) {
			return errors.New("the lock has two holders")
		}
		time.Sleep(time.Millisecond)
		holders.Add(-1)
		return lock.Unlock(background)
	})
}

func TestAWaiterThatGivesUpLeavesNothingBehind(t *testing.T) {
	f := newFixture(t)
	held := must(f.Lock(background, f.prefix, lasting))
	f.fails(errorOf(f.Lock(background, f.prefix, WithWait(50*time.Millisecond))), ErrLockHeld)
	f.fails(errorOf(f.TryLock(background, f.prefix, WithWait(time.Hour))), ErrInvalidArgument)
	hurried := within(t, 100*time.Millisecond)
	f.fails(errorOf(f.Lock(hurried, f.prefix, lasting)), context.DeadlineExceeded)
	<-hurried.Done()
	// A deferred release often has a context that has ended.
	f.fails(held.Unlock(hurried), context.DeadlineExceeded)
	f.ok(must(connect(t).Lock(within(t, patience), f.prefix, lasting)).Unlock(background))
}

func TestAHolderLearnsThatItsKeyWasOverwritten(t *testing.T) {
	f := newFixture(t)
	lock := must(f.Lock(background, f.key("a"), lasting))
	must(f.AtomicWrite(background, OpPut(f.key("a"), []byte("other"))))
	<-lock.Done()
	f.fails(lock.Proclaim(background, nil), ErrLeaseEnded)
	f.fails(lock.Unlock(background), ErrLeaseEnded)
	f.equal(f.committed("a"), []byte("other"))
}

func TestAHolderMayPutItsKeyAgainWithItsLease(t *testing.T) {
	f := newFixture(t)
	lock := must(f.Lock(background, f.key("a"), lasting))
	must(f.AtomicWrite(background, OpPut(f.key("a"), nil, WithLease(lock.Lease().ID()))))
	f.ok(lock.Proclaim(background, []byte("still mine")))
	f.ok(lock.Unlock(background))
	f.fails(lock.Unlock(background), ErrLeaseEnded)
}

func TestAnObserverSeesEachLeaderWithItsFence(t *testing.T) {
	f := newFixture(t)
	election, seen, ended := f.Election(f.prefix), make(chan *Leader, 1), make(chan error)
	ctx, cancel := context.WithCancel(background)
	go func() {
		ended <- election.Observe(ctx, func(leader *Leader) error {
			seen <- leader
			return nil
		})
	}()
	f.equal(<-seen, (*Leader)(nil))
	won := must(election.Campaign(background, []byte("first"), lasting))
	f.equal(<-seen, &Leader{[]byte("first"), won.Fence()})
	f.ok(won.Proclaim(background, []byte("second")))
	f.equal(<-seen, &Leader{[]byte("second"), won.Fence()})
	f.equal(must(election.Leader(background)), &Leader{[]byte("second"), won.Fence()})
	f.ok(won.Unlock(background))
	f.equal(<-seen, (*Leader)(nil))
	cancel()
	f.fails(<-ended, context.Canceled)
	own := errors.New("own")
	f.equal(election.Observe(background, func(*Leader) error { return own }), own)
}

func TestTheEstimatedClockRunsOn(t *testing.T) {
	before := estimatedBootTime()
	time.Sleep(10 * time.Millisecond)
	if passed := estimatedBootTime() - before; passed < 10*time.Millisecond {
		t.Fatalf("only %v have passed", passed)
	}
}

func TestEndlessWaitsOutlastAnOutageOnceTheClientHasConnected(t *testing.T) {
	f := newFixture(t)
	p := newProxy(t)
	client := connectTo(t, p.address(), WithTimeout(500*time.Millisecond))
	election := client.Election(f.key("election"))
	observe := func() error {
		return election.Observe(background, func(*Leader) error { return ErrClosed })
	}
	p.leadTo("")
	f.fails(errorOf(election.Campaign(background, nil)), ErrUnavailable)
	f.fails(observe(), ErrUnavailable)
	p.leadTo(address)
	f.ok(errorOf(client.Get(within(t, patience), f.key("a"))))
	p.leadTo("")
	observed := make(chan error)
	go func() { observed <- observe() }()
	f.fails(errorOf(client.Get(within(t, time.Second), f.key("a"))), ErrUnavailable)
	p.leadTo(address)
	f.equal(<-observed, ErrClosed)
}
