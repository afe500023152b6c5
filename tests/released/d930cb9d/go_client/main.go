// A program for the module of `d930cb9d`: client ADDRESS ADMIN_CERTS APP_CERTS
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"time"

	kv "pinion.invalid/pinion"
	"pinion.invalid/pinion/tuple"
)

var ctx = context.Background()

func main() {
	client := connect(kv.WithCerts(os.Args[2]), kv.WithFamily("default"))
	useRawKeys(client)
	watch(client)
	transact(client)
	holdLeases(client)
	useTuples()
	app := connect(kv.WithCerts(os.Args[3]), kv.WithName("job"), kv.WithLowPriority())
	check(app.Put(ctx, "app/key", []byte("1")))
	fails(app.Put(ctx, "other", []byte("1")), kv.ErrPermissionDenied)
	large := fails(client.Put(ctx, strings.Repeat("k", 5000), []byte("1")), kv.ErrTooLarge)
	equal(large.Code, "keyTooLarge")
	full := fails(client.Put(ctx, "full/more", []byte("1")), kv.ErrStore)
	equal([]string{full.Kind, full.Code, full.Quota}, []string{"diskFull", "quotaExceeded", "full"})
	check(client.Close())
	fails(client.Delete(ctx, "key"), kv.ErrClosed)
	fmt.Println("done")
}

func connect(options ...kv.ClientOption) *kv.Client {
	options = append(options, kv.WithTimeout(time.Minute), kv.WithFailoverAfter(time.Minute))
	return must(kv.New(os.Args[1:2], options...))
}

func useRawKeys(client *kv.Client) {
	check(client.Put(ctx, "raw/a", []byte("1"), kv.WithTTL(time.Hour)))
	left, found, err := client.TTL(ctx, "raw/a")
	check(err)
	equal(found && 0 < left && left <= time.Hour, true)
	equal(must(client.CompareAndSwap(ctx, "raw/a", nil, []byte("2"))), false)
	equal(must(client.CompareAndSwap(ctx, "raw/a", []byte("1"), []byte("2"))), true)
	check(client.BatchPut(ctx, []kv.KeyValue{{Key: "raw/b", Value: []byte{}}}, kv.WithPerRegion()))
	equal(must(client.BatchGet(ctx, "raw/b", "absent")), [][]byte{{}, nil})
	results := must(client.Batch(ctx, kv.OpGet("raw/a"), kv.OpPut("raw/c", []byte("3"))))
	equal(results, []kv.Result{{Value: []byte("2")}, {}})
	last := client.Scan(ctx, kv.Prefix("raw/"), kv.WithReverse(), kv.WithLimit(2))
	equal(pairs(last), "raw/c=3 raw/b=")
	check(client.BatchDelete(ctx, []string{"raw/a"}))
	equal(must(client.Get(ctx, "raw/a")), nil)
	check(client.DeleteRange(ctx, kv.Range{Start: "raw/b", End: "raw/c"}))
	equal(pairs(client.Scan(ctx, kv.Prefix("raw/"), kv.WithKeysOnly())), "raw/c=")
}

func watch(client *kv.Client) {
	watcher := must(client.Watch(ctx, kv.Key("seen")))
	check(client.Put(ctx, "seen", []byte("1")))
	equal(next(watcher), kv.Event{Type: kv.EventPut, Key: "seen", Value: []byte("1")})
	check(client.Delete(ctx, "seen"))
	resumed := must(client.Watch(ctx, kv.Key("seen"), kv.AfterPosition(watcher.Position())))
	equal(next(resumed).Type, kv.EventDelete)
}

func transact(client *kv.Client) {
	first := must(client.AtomicWrite(ctx, kv.OpPut("txn/a", []byte("1"), kv.IfAbsent())))
	second := must(client.Transact(ctx, func(tx *kv.Txn) error {
		value, err := tx.Get("txn/a")
		if err != nil {
			return err
		}
		tx.Put("txn/b", value)
		tx.Write(kv.OpAdd("txn/a", 4, kv.WithBounds(0, 9)))
		return nil
	}, kv.WithSerializable()))
	equal(pairs(client.Snapshot().Scan(ctx, kv.Prefix("txn/"))), "txn/a=5 txn/b=1")
	equal(must(client.Snapshot(kv.AtTimestamp(first)).Get(ctx, "txn/a")), []byte("1"))
	watcher := must(client.TxnWatch(ctx, kv.Key("txn/a"), kv.AfterTimestamp(first)))
	equal(next(watcher).Commit, second)
	_, err := client.AtomicWrite(ctx, kv.OpDelete("txn/a", kv.IfEquals([]byte("1"))))
	equal(fails(err, kv.ErrConditionFailed).Key, "txn/a")

	tx := must(client.Begin(ctx, kv.WithPessimistic()))
	equal(must(tx.Lock("txn/b")), [][]byte{[]byte("1")})
	tx.Delete("txn/b")
	name := must(kv.ParseTxnName(must(tx.Name()).String()))
	committed := must(tx.Commit())
	equal(must(client.Outcome(ctx, name)), committed)
	equal(must(client.TxnDeleteRange(ctx, kv.Prefix("txn/"))), 1)
}

func holdLeases(client *kv.Client) {
	id := must(client.Grant(ctx, time.Hour))
	must(client.AtomicWrite(ctx, kv.OpPut("held", []byte("1"), kv.WithLease(id))))
	equal(must(client.KeepAliveOnce(ctx, id)).TTL, time.Hour)
	equal(must(client.DescribeLease(ctx, id)).Keys, []string{"held"})
	equal(len(must(client.Leases(ctx))), 1)
	check(client.Revoke(ctx, id))
	_, err := client.KeepAliveOnce(ctx, id)
	fails(err, kv.ErrLeaseEnded)

	election := client.Election("leader")
	lock := must(election.Campaign(ctx, []byte("starting"), kv.WithTTL(time.Hour)))
	check(lock.Proclaim(ctx, []byte("ready")))
	equal(must(election.Leader(ctx)), &kv.Leader{Value: []byte("ready"), Fence: lock.Fence()})
	_, err = client.TryLock(ctx, "leader")
	fails(err, kv.ErrLockHeld)
	check(lock.Unlock(ctx))
	equal(must(election.Leader(ctx)), nil)
}

func useTuples() {
	equal(must(tuple.Pack("a", 1)), "\x02a\x00\x15\x01")
	every := tuple.Tuple{nil, []byte{0}, "a", int64(-1), 0.5, true, tuple.UUID{1}, tuple.Tuple{"b"}}
	equal(must(tuple.Unpack(must(tuple.Pack(every...)))), every)
}

func next(watcher *kv.Watcher) kv.Event {
	for {
		if events := must(watcher.Next(ctx)); len(events) > 0 {
			return events[0]
		}
	}
}

func pairs(iterator *kv.Iterator) string {
	var found []string
	for iterator.Next() {
		found = append(found, iterator.Key()+"="+string(iterator.Value()))
	}
	check(iterator.Err())
	return strings.Join(found, " ")
}

func fails(err, class error) (details *kv.Error) {
	if !errors.Is(err, class) || !errors.As(err, &details) {
		panic(fmt.Sprintf("got %v, expected %v", err, class))
	}
	return details
}

func equal[T any](got, expected T) {
	if !reflect.DeepEqual(got, expected) {
		panic(fmt.Sprintf("got %#v, expected %#v", got, expected))
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
