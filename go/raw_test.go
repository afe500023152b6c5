package pinion

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"
)

func TestAnEmptyValueIsNotAnAbsentKey(t *testing.T) {
	f := newFixture(t)
	f.ok(f.Put(background, f.key("empty"), nil))
	f.equal(must(f.Get(background, f.key("empty"))), []byte{})
	f.equal(must(f.BatchGet(background, f.key("empty"), f.key("absent"))), [][]byte{{}, nil})
	f.equal(must(f.CompareAndSwap(background, f.key("empty"), nil, []byte("a"))), false)
	f.equal(must(f.CompareAndSwap(background, f.key("empty"), []byte{}, []byte("a"))), true)
	must(f.AtomicWrite(background, OpPut(f.key("empty"), nil)))
	f.equal(f.committed("empty"), []byte{})
}

func TestTheTimeToLiveOfKeys(t *testing.T) {
	f := newFixture(t)
	f.ok(f.Put(background, f.key("hour"), nil, WithTTL(time.Hour)))
	f.ok(f.Put(background, f.key("ever"), nil))
	f.ok(f.Put(background, f.key("instant"), nil, WithTTL(time.Millisecond)))
	ttl := func(name string) string { return fmt.Sprintln(f.TTL(background, f.key(name))) }
	f.equal(ttl("ever"), fmt.Sprintln(Forever, true, nil))
	f.eventually(func() bool { return ttl("instant") == "0s false <nil>\n" })
	left, _, _ := f.TTL(background, f.key("hour"))
	f.equal(left > time.Hour/2 && left <= time.Hour, true)
}

func TestBatchesAndScansOverRegions(t *testing.T) {
	f := newFixture(t)
	f.split(f.key("b"))
	a, b, c, d := f.key("a"), f.key("b"), f.key("c"), f.key("d")
	pairs := []KeyValue{{a, []byte("1")}, {b, []byte("2")}, {c, []byte("3")}}
	f.fails(f.BatchPut(background, pairs), ErrBatchSpansRegions, ErrInvalidArgument)
	f.ok(f.BatchPut(background, pairs, WithPerRegion(), WithTTL(time.Hour)))
	left, _, _ := f.TTL(background, f.key("c"))
	f.equal(left > 0 && left <= time.Hour, true)
	scan := func(opts ...Option) string {
		return f.pairs(f.Scan(background, Prefix(f.prefix), opts...))
	}
	f.equal(scan(WithReverse()), "c=3 b=2 a=1")
	f.equal(scan(WithLimit(2), WithKeysOnly()), "a= b=")
	f.equal(scan(WithLimit(0)), "")

	results := must(f.Batch(background, OpGet(a), OpDelete(a), OpPut(d, nil)))
	f.equal(results, []Result{{Value: []byte("1")}, {}, {}})
	f.ok(f.BatchDelete(background, []string{a, b}, WithPerRegion()))
	f.ok(f.BatchDelete(background, []string{d}))
	f.ok(f.DeleteRange(background, Range{c, c}))
	f.equal(scan(), "c=3")
	f.ok(f.DeleteRange(background, Prefix(f.prefix)))
	f.equal(scan(), "")
}

func TestAllKeysAreDeletedOnlyByName(t *testing.T) {
	t.Parallel()
	own := newCluster(t, "1")
	f, locks := fixture{connectTo(t, own), t, ""}, connectTo(t, own, WithFamily("lock"))
	f.ok(f.Put(background, "raw", nil))
	f.ok(locks.Put(background, "lock", nil))
	must(f.AtomicWrite(background, OpPut("txn", nil)))
	left := func() string {
		all := Range{}
		return f.pairs(f.Scan(background, all)) + f.pairs(locks.Scan(background, all)) +
			f.pairs(f.Snapshot().Scan(background, all))
	}
	for _, unset := range []Range{{}, Prefix("")} {
		f.fails(f.DeleteRange(background, unset), ErrInvalidArgument)
		f.fails(errorOf(f.TxnDeleteRange(background, unset)), ErrInvalidArgument)
	}
	f.equal(left(), "raw=lock=txn=")
	f.ok(f.DeleteAll(background))
	f.equal(left(), "lock=txn=")
	f.equal(must(f.TxnDeleteAll(background)), uint64(1))
	f.equal(left(), "lock=")
}

func TestAFamilyHasItsOwnKeys(t *testing.T) {
	f := newFixture(t, WithFamily("lock"))
	f.ok(f.Put(background, f.key("a"), []byte("1")))
	f.equal(must(f.BatchGet(background, f.key("a"))), [][]byte{[]byte("1")})
	f.equal(must(connect(t).Get(background, f.key("a"))), []byte(nil))
}

func TestThePrefixOfAnyBytes(t *testing.T) {
	ends := map[string]string{"": "", "a": "b", "a\xff": "b", "\xff\xff": "", "é": "ê"}
	for prefix, end := range ends {
		if got := Prefix(prefix); got != (Range{prefix, end}) {
			t.Errorf("%q has the range %q", prefix, got)
		}
	}
}

func TestBadArgumentsAreRefused(t *testing.T) {
	f := newFixture(t)
	key := f.key("a")
	for _, err := range []error{
		errorOf(New(nil)),
		errorOf(New([]string{"localhost"})),
		errorOf(New([]string{"http://localhost:1"})),
		errorOf(New([]string{address + ",localhost:65536"})),
		errorOf(New([]string{address}, WithTimeout(0))),
		errorOf(New([]string{address}, WithFamily("other"))),
		errorOf(New([]string{address}, WithCerts(""), WithToken("secret"))),
		f.Put(background, "", nil),
		f.Put(background, key, nil, WithTTL(0)),
		f.Put(background, key, nil, WithTTL(60)),
		f.BatchPut(background, []KeyValue{{key, nil}}, WithTTL(time.Millisecond-1)),
		errorOf(f.CompareAndSwap(background, key, nil, nil, WithTTL(60))),
		errorOf(f.Batch(background, OpPut(key, nil, WithTTL(60)))),
		errorOf(f.Snapshot(AtTimestamp(1), WithAgeMax(time.Hour)).Get(background, key)),
		f.Put(background, key, nil, WithLease(1)),
		f.Put(background, key, nil, Option{}),
		f.DeleteRange(background, Range{"b", "a"}),
		f.Scan(background, Range{}, WithLimit(-1)).Err(),
		errorOf(f.Batch(background, OpPut(key, nil), Op{})),
		errorOf(f.Batch(background, OpPut(key, nil, IfAbsent()))),
		errorOf(f.Batch(background, OpAdd(key, 1))),
		errorOf(f.AtomicWrite(background, OpPut(key, nil), OpGet(key))),
		errorOf(f.AtomicWrite(background, OpPut(key, nil, WithTTL(time.Hour)))),
		errorOf(f.AtomicWrite(background, OpPut(key, nil, IfAbsent(), IfExists()))),
		errorOf(f.Snapshot(AtTimestamp(0)).Get(background, key)),
		errorOf(f.Watch(background, Key(""))),
		errorOf(f.Watch(background, Key(key), AfterTimestamp(1))),
		errorOf(f.Grant(background, time.Millisecond)),
		errorOf(f.Lock(background, "")),
		errorOf(f.Outcome(background, TxnName{})),
		errorOf(ParseTxnName("61@1")),
	} {
		f.equal(strings.Contains(f.fails(err, ErrInvalidArgument).Error(), "secret"), false)
	}
	f.equal(must(f.Get(background, key)), []byte(nil))
	f.equal(f.committed("a"), []byte(nil))
}

func TestTooLargeCallsFailAlone(t *testing.T) {
	f := newFixture(t)
	err := f.fails(f.Put(background, strings.Repeat("k", 5000), nil), ErrTooLarge)
	f.equal([]string{err.Kind, err.Code}, []string{"tooLarge", "keyTooLarge"})
	f.equal(err.message, "the key has 5000 bytes; the limit is 4096")
	before := f.stores.current.Load()
	f.fails(f.Put(background, f.key("a"), make([]byte, 40<<20)), ErrTooLarge)
	f.ok(f.Put(background, f.key("a"), nil))
	f.equal(f.stores.current.Load() == before, true)
}

func TestAnEndedContextSendsNothing(t *testing.T) {
	f := newFixture(t)
	must(f.Get(background, f.key("a")))
	canceled, cancel := context.WithCancel(background)
	cancel()
	for cause, ctx := range map[error]context.Context{
		context.Canceled: canceled, context.DeadlineExceeded: within(t, -time.Second),
	} {
		f.equal(errors.Is(f.fails(f.Put(ctx, f.key("a"), nil), cause), ErrUndetermined), false)
	}
	f.equal(must(f.Get(background, f.key("a"))), []byte(nil))
}

func TestCallersThatGiveUpDisturbNoOthers(t *testing.T) {
	f := alone(t)
	f.crowd(2*pointCallsMax, func(i int) error {
		key, value := f.key(i), []byte(fmt.Sprint(i))
		err := f.Put(background, key, value)
		for round := 0; round < 10 && err == nil; round++ {
			timeout := time.Duration(i*round) * time.Microsecond
			hurried, cancel := context.WithTimeout(background, timeout)
			got, failure := f.Get(hurried, key)
			cancel()
			if failure != nil && !errors.Is(failure, context.DeadlineExceeded) {
				return failure
			}
			if failure == nil && !bytes.Equal(got, value) {
				return fmt.Errorf("%s has the value %q", key, got)
			}
		}
		return err
	})
}

// This test is not parallel, because it counts the goroutines of the process.
func TestCloseEndsAllCallsAndGoroutines(t *testing.T) {
	before := runtime.NumGoroutine()
	f := alone(t)
	lock := must(f.Lock(background, f.key("lock"), lasting))
	watcher, tx := must(f.Watch(background, Key(f.prefix))), must(f.Begin(background))
	must(tx.Lock(f.prefix))
	errs := make(chan error)
	go func() { errs <- errorOf(watcher.Next(background)) }()
	go func() { errs <- errorOf(f.Lock(background, lock.claim.name)) }()
	f.eventually(func() bool { return f.waiters(lock.claim.name) == 1 })
	f.Close()
	f.fails(errorOf(tx.Commit()), ErrClosed)
	f.fails(<-errs, ErrClosed)
	f.fails(<-errs, ErrClosed)
	f.fails(f.Put(background, f.prefix, nil), ErrClosed)
	<-lock.Done()
	f.eventually(func() bool { return runtime.NumGoroutine() <= before })
}

func TestAClientGivesItsNameAndPriority(t *testing.T) {
	f := newFixture(t, WithName("go importer"), WithLowPriority())
	f.ok(f.Put(background, f.key("a"), nil))
	list := exec.Command(program, "cluster", "--connect", address, "clients", "--name", "go importer")
	f.equal(strings.Count(string(must(list.Output())), "low priority"), 1)
}
