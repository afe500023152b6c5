package pinion

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

func clusterIDOf(client *Client) string {
	must(client.Get(background, "a"))
	return fmt.Sprintf("%016x", client.stores.current.Load().clusterID)
}

func TestAClusterIDIsCheckedAndNamed(t *testing.T) {
	f := newFixture(t)
	for _, text := range []string{"", "12", "0x0123456789abcd", "0123456789abcdeg"} {
		f.fails(errorOf(New([]string{address}, WithClusterID(text))), ErrInvalidArgument)
	}
	own, other := clusterIDOf(f.Client), "0123456789abcdef"
	must(connect(t, WithClusterID(strings.ToUpper(own))).Get(background, f.key("a")))
	err := f.fails(connect(t, WithClusterID(other)).Put(background, f.key("a"), nil), ErrStore)
	f.equal(err.Kind, clusterNotMatch)
	f.equal(strings.Contains(err.Error(), own) && strings.Contains(err.Error(), other), true)
}

func TestAClientKeepsItsFirstCluster(t *testing.T) {
	f := newFixture(t)
	own := WithClusterID(clusterIDOf(f.Client))
	f.fails(errorOf(New([]string{address}, own, WithFollowReplacedCluster())), ErrInvalidArgument)
	first, second, other := newProxy(t), newProxy(t), newCluster(t, "1")
	one := connectTo(t, first.address())
	both := connectTo(t, first.address()+","+second.address())
	f.ok(one.Put(background, f.key("a"), []byte("own")))
	must(both.Get(background, f.key("a")))
	second.leadTo("")
	first.leadTo(other)

	f.equal(f.fails(errorOf(one.Get(background, f.key("a"))), ErrStore).Code, clusterNotMatch)
	f.equal(f.fails(one.Put(background, f.key("b"), nil), ErrStore).Code, clusterNotMatch)
	// The client's own store may return at the second address, so a call takes all its time.
	f.eventually(func() bool {
		_, err := both.Get(within(t, 100*time.Millisecond), f.key("a"))
		typed := f.fails(err, context.DeadlineExceeded)
		return typed.Code == clusterNotMatch && typed.Is(ErrStore) && typed.isTransient()
	})
	f.equal(f.pairs(connectTo(t, other).Scan(background, Range{})), "")
	second.leadTo(address)
	f.equal(must(both.Get(background, f.key("a"))), []byte("own"))
}

func TestARefusalOfTheOwnClusterIsNoMismatch(t *testing.T) {
	f := newFixture(t)
	own, other := newProxy(t), newProxy(t)
	other.leadTo(newCluster(t, "1"))
	client := connectTo(t, own.address()+","+other.address(),
		WithClusterID(clusterIDOf(f.Client)), WithFailoverAfter(time.Hour))
	must(client.Get(background, f.key("a")))
	// The client's store refuses a call, and is slow to answer the next connection.
	own.answers.Lock()
	client.stores.current.Load().fail(ofKind(kind{"notLeader", ErrUnavailable}, ""))
	f.eventually(func() bool {
		_, err := client.Get(within(t, 100*time.Millisecond), f.key("a"))
		return strings.Contains(f.fails(err, ErrUnavailable).message, "the store is of cluster")
	})

	own.leadTo("")
	own.answers.Unlock()
	f.eventually(func() bool {
		_, err := client.Get(within(t, 100*time.Millisecond), f.key("a"))
		return f.fails(err, context.DeadlineExceeded).Code == clusterNotMatch
	})
}

func TestNothingCrossesIntoAnotherCluster(t *testing.T) {
	var notices journal
	f := newFixture(t)
	p := newProxy(t)
	other := newCluster(t, "1")
	client := connectTo(t, p.address(), WithNotices(notices.add), WithFollowReplacedCluster())
	pairs := make([]KeyValue, firstPagePairs+1)
	for i := range pairs {
		pairs[i].Key = f.key(i)
	}
	f.ok(client.BatchPut(background, pairs, WithPerRegion()))
	scan := client.Scan(background, Prefix(f.prefix))
	f.equal(scan.Next(), true)
	snapshot := client.Snapshot()
	must(snapshot.Get(background, f.key("a")))
	watcher := must(client.Watch(background, Prefix(f.prefix)))
	granted := must(client.Grant(background, time.Hour))
	held := must(client.HoldLease(background, time.Hour))
	open := must(client.Begin(background))
	open.Put(f.key("open"), nil)
	name := must(open.Name())
	must(client.AtomicWrite(background, OpPut(f.key("a"), nil)))
	must(f.Lock(background, f.key("lock"), lasting))
	waited := make(chan error, 1)
	go func() { waited <- errorOf(client.Lock(background, f.key("lock"), lasting)) }()
	f.eventually(func() bool {
		client.waitQueues.mu.Lock()
		defer client.waitQueues.mu.Unlock()
		return len(client.waitQueues.byName) > 0
	})

	runs := 0
	_, err := client.Transact(background, func(tx *Txn) error {
		_, err := tx.Get(f.key("a"))
		if runs++; runs == 1 {
			p.leadTo(other)
		}
		tx.Put(f.key("b"), nil)
		return err
	})
	f.equal(err != nil, true)
	must(client.Get(background, f.key("a")))
	notices.await(f, NoticeClusterChange)
	f.equal(client.stores.cluster.Load().commits.observed(), uint64(0))

	for scan.Next() {
	}
	for _, err := range []error{
		scan.Err(),
		errorOf(snapshot.Get(background, f.key("a"))),
		errorOf(client.Outcome(background, name)),
		<-waited,
	} {
		f.equal(f.fails(err, ErrStore).Kind, clusterNotMatch)
	}
	f.fails(errorOf(open.Commit()), ErrUnavailable)
	f.fails(errorOf(watcher.Next(background)), ErrWatchLost)
	<-held.Done()
	for _, err := range []error{
		held.Revoke(background),
		client.Revoke(background, granted),
		errorOf(client.KeepAliveOnce(background, granted)),
		errorOf(client.AtomicWrite(background, OpPut(f.key("a"), nil, WithLease(granted)))),
	} {
		f.equal(f.fails(err, ErrLeaseEnded).message, leftBehind(err.(*Error).Lease).message)
	}
	f.equal(f.pairs(client.Snapshot().Scan(background, Prefix(f.prefix))), "")
	f.ok(must(client.Lock(background, f.key("lock"), lasting)).Unlock(background))
}

func TestWhenAClientFollowsAnotherCluster(t *testing.T) {
	f := fixture{t: t}
	at := func(address, socket string, clusterID uint64) failure {
		e := endpoint{address: address, socket: socket}
		return failure{endpoint: e, isForeign: clusterID != 0, clusterID: clusterID}
	}
	successor := func(took time.Duration, failures ...failure) uint64 {
		m := membership{wanted: wantedCluster{id: 1, follows: true}, patience: time.Minute}
		return m.successor(failures, took)
	}
	foreign := at("a:1", "127.0.0.1:1", 2)
	f.equal(successor(0, foreign), uint64(2))
	f.equal(successor(0, foreign, at("a:1", "[::1]:1", 0)), uint64(2))
	for _, second := range []failure{
		at("a:1", "127.0.0.2:1", 0), at("b:1", "", 0), at("b:1", "127.0.0.2:1", 3),
	} {
		f.equal(successor(0, foreign, second), uint64(0))
		f.equal(successor(time.Minute, foreign, second), uint64(2))
	}
	foreign.isLearned = true
	f.equal(successor(time.Minute, foreign, at("b:1", "", 0)), uint64(0))
}
