package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion"
)

type adapter struct {
	client   atomic.Pointer[pinion.Client]
	snapshot atomic.Pointer[openSnapshot]
	watcher  atomic.Pointer[pinion.Watcher]
	lease    atomic.Pointer[pinion.Lease]
	lock     atomic.Pointer[pinion.Lock]
	watchers atomic.Pointer[[]*pinion.Watcher]
	// The arguments of the last `connect`, what its client has reported, and the further clients.
	connected atomic.Pointer[[]string]
	notices   atomic.Pointer[noticeCounts]
	others    atomic.Pointer[[]*pinion.Client]
	// The locks of `session-lock`, by their labels.
	sessionLocks sync.Map
	// The function that cancels each request, by its id.
	cancels sync.Map
}

func (a *adapter) serve(ctx context.Context, request string, args []string) ([]string, error) {
	switch request {
	case "connect":
		return nil, a.connect(args)
	case "others":
		return nil, a.makeOthers(must(strconv.Atoi(args[0])))
	case "others-get":
		return nil, a.getWithOthers(ctx, toKey(args[0]))
	case "look-up":
		_, err := net.LookupHost(args[0])
		return nil, err
	case "notices":
		return a.notices.Load().words(), nil
	case "cancel":
		if cancel, ok := a.cancels.Load(args[0]); ok {
			cancel.(context.CancelFunc)()
		}
		return nil, nil
	case "structs":
		return structNames(), nil
	case "recode":
		return recode(args[0], toBytes(args[1]))
	case "transact":
		return a.transact(ctx, args)
	case "snapshot", "read", "release":
		return a.useSnapshot(ctx, request, args)
	case "read-past":
		at := pinion.Timestamp(must(strconv.ParseUint(args[2], 10, 64)))
		return pastOutcome(readPast(ctx, a.client.Load(), args[0], toKey(args[1]), at))
	case "flood":
		return a.flood(ctx, must(strconv.Atoi(args[0])), args[1], args[2:]), nil
	case "watches":
		return nil, a.beginWatches(ctx, must(strconv.Atoi(args[0])), toKey(args[1]))
	case "watch", "next":
		return a.watch(ctx, request, args)
	case "lease", "lease-keys", "lease-lost", "revoke", "lock", "unlock":
		return a.coordinate(ctx, request, args)
	case "session-lock":
		return a.lockInSession(ctx, toKey(args[0]), toKey(args[1]), toTime(args[2]))
	case "session-proclaim", "session-lost", "session-unlock":
		return nil, a.useSessionLock(ctx, request, toKey(args[0]), args[1:])
	}
	return a.raw(ctx, request, args)
}

func (a *adapter) raw(ctx context.Context, request string, args []string) ([]string, error) {
	client := a.client.Load()
	switch request {
	case "get":
		value, err := client.Get(ctx, toKey(args[0]))
		return toWords(value), err
	case "put":
		var opts []pinion.Option
		if ttl := toTime(args[2]); ttl != 0 {
			opts = append(opts, pinion.WithTTL(ttl))
		}
		return nil, client.Put(ctx, toKey(args[0]), toBytes(args[1]), opts...)
	case "put-ttl":
		ttl := time.Duration(must(strconv.Atoi(args[2]))) * time.Microsecond
		return nil, client.Put(ctx, toKey(args[0]), toBytes(args[1]), pinion.WithTTL(ttl))
	case "delete":
		return nil, client.Delete(ctx, toKey(args[0]))
	case "delete-range":
		return nil, client.DeleteRange(ctx, toRange(args))
	case "delete-prefix":
		return nil, client.DeleteRange(ctx, pinion.Prefix(toKey(args[0])))
	case "delete-unset":
		return nil, client.DeleteRange(ctx, pinion.Range{})
	case "delete-all":
		return nil, client.DeleteAll(ctx)
	case "batch":
		return batch(ctx, client, args[0], args[1:])
	case "cas":
		expected, value := toBytes(args[1]), toBytes(args[2])
		swapped, err := client.CompareAndSwap(ctx, toKey(args[0]), expected, value)
		return []string{fmt.Sprint(swapped)}, err
	case "batch-get":
		var keys []string
		for _, word := range args {
			keys = append(keys, toKey(word))
		}
		values, err := client.BatchGet(ctx, keys...)
		return toWords(values...), err
	case "batch-put":
		var pairs []pinion.KeyValue
		for i := 0; i < len(args); i += 2 {
			pairs = append(pairs, pinion.KeyValue{Key: toKey(args[i]), Value: toBytes(args[i+1])})
		}
		return nil, client.BatchPut(ctx, pairs)
	case "scan", "scan-limit":
		var words []string
		var opts []pinion.Option
		if request == "scan-limit" {
			opts = append(opts, pinion.WithLimit(must(strconv.Atoi(args[2]))))
		}
		pairs := client.Scan(ctx, toRange(args), opts...)
		for pairs.Next() {
			words = append(words, toWords([]byte(pairs.Key()), pairs.Value())...)
		}
		return words, pairs.Err()
	}
	return nil, fmt.Errorf("there is no request %q", request)
}

func batch(
	ctx context.Context, client *pinion.Client, mode string, steps []string,
) ([]string, error) {
	var ops []pinion.Op
	for i := 0; i < len(steps); i += 3 {
		switch key := toKey(steps[i+1]); steps[i] {
		case "get":
			ops = append(ops, pinion.OpGet(key))
		case "put":
			ops = append(ops, pinion.OpPut(key, toBytes(steps[i+2])))
		default:
			ops = append(ops, pinion.OpDelete(key))
		}
	}
	run := client.Batch
	if mode == "results" {
		run = client.BatchResults
	}
	results, err := run(ctx, ops...)
	words := []string{"returned"}
	if raised := new(*pinion.BatchError); errors.As(err, raised) {
		words[0], results, err = "raised", (*raised).Results, nil
	}
	for i, result := range results {
		switch {
		case result.Err != nil:
			words = append(words, "refused")
		case steps[3*i] == "get":
			words = append(words, toWords(result.Value)...)
		default:
			words = append(words, "done")
		}
	}
	return words, err
}

func toRange(args []string) pinion.Range {
	return pinion.Range{Start: toKey(args[0]), End: toKey(args[1])}
}

func (a *adapter) transact(ctx context.Context, steps []string) (words []string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_, err = a.client.Load().Transact(ctx, func(tx *pinion.Txn) error {
		words = nil
		var scans scanStack
		for i := 0; i < len(steps); i += 3 {
			if steps[i] == "drop" {
				// A read has the context of its transaction.
				cancel()
				tx.Get(toKey(steps[i+1]))
				continue
			}
			read, err := a.step(ctx, tx, &scans, steps[i], toKey(steps[i+1]), steps[i+2])
			if err != nil {
				return err
			}
			words = append(words, read...)
		}
		return nil
	})
	return words, err
}

func (a *adapter) step(
	ctx context.Context, tx *pinion.Txn, scans *scanStack, step, key, arg string,
) ([]string, error) {
	switch step {
	case "get", "scan", "take":
		return readStep(tx, scans, step, key, arg)
	case "put":
		tx.Put(key, toBytes(arg))
	case "delete":
		tx.Delete(key)
	case "fill":
		for number := 0; number < must(strconv.Atoi(arg)); number++ {
			tx.Put(fmt.Sprintf("%s%05d", key, number), []byte("v"))
		}
	case "get-many":
		keys := make([]string, must(strconv.Atoi(arg)))
		for number := range keys {
			keys[number] = fmt.Sprintf("%s%05d", key, number)
		}
		return nil, errorOf(tx.BatchGet(keys...))
	case "insert":
		tx.Put(key, toBytes(arg), pinion.IfAbsent())
	case "check":
		tx.Write(pinion.OpCheck(key, pinion.IfExists()))
	case "attach-many":
		lease := pinion.WithLease(a.lease.Load().ID())
		for number := 0; number < must(strconv.Atoi(arg)); number++ {
			tx.Put(fmt.Sprintf("%s%05d", key, number), []byte("v"), lease)
		}
	case "attach":
		tx.Put(key, toBytes(arg), pinion.WithLease(a.lease.Load().ID()))
	case "demand":
		return nil, tx.DemandLock(a.sessionLock(key))
	case "lock-within":
		values, err := tx.LockWithin(toTime(arg), key)
		if errors.Is(err, pinion.ErrLockHeld) {
			return toWords([]byte("held")), nil
		}
		return toWords(values...), err
	case "increase":
		value, err := tx.Get(key)
		if err != nil {
			return nil, err
		}
		sum := must(strconv.Atoi(arg))
		if value != nil {
			sum += must(strconv.Atoi(string(value)))
		}
		tx.Put(key, []byte(strconv.Itoa(sum)))
	case "sleep":
		select {
		case <-time.After(toTime(arg)):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	case "fail":
		return nil, errAbandoned
	default:
		return nil, fmt.Errorf("there is no step %q", step)
	}
	return nil, nil
}

func readPast(
	ctx context.Context, client *pinion.Client, kind, key string, at pinion.Timestamp,
) error {
	switch kind {
	case "get":
		return errorOf(client.Snapshot(pinion.AtTimestamp(at)).Get(ctx, key))
	case "scan":
		pairs := client.Snapshot(pinion.AtTimestamp(at)).Scan(ctx, pinion.Prefix(key))
		pairs.Next()
		return pairs.Err()
	}
	watcher, err := client.TxnWatch(ctx, pinion.Prefix(key), pinion.AfterTimestamp(at))
	if err != nil {
		return err
	}
	return errorOf(watcher.Next(ctx))
}

func pastOutcome(err error) ([]string, error) {
	var failure *pinion.Error
	switch {
	case !errors.As(err, &failure):
		return []string{"served"}, err
	case failure.Retryable:
		return []string{"retryable"}, nil
	}
	return []string{"final"}, nil
}

func (a *adapter) watch(ctx context.Context, request string, args []string) ([]string, error) {
	if request == "watch" {
		begin := a.client.Load().Watch
		if args[0] == "txn" {
			begin = a.client.Load().TxnWatch
		}
		watcher, err := begin(ctx, toRange(args[1:]))
		a.watcher.Store(watcher)
		return nil, err
	}
	var words []string
	events, err := a.watcher.Load().Next(ctx)
	for _, event := range events {
		words = append(words, toWords([]byte(event.Key), event.Value)...)
	}
	return words, err
}

func (a *adapter) coordinate(ctx context.Context, request string, args []string) ([]string, error) {
	switch request {
	case "lease":
		lease, err := a.client.Load().HoldLease(ctx, toTime(args[0]))
		a.lease.Store(lease)
		return nil, err
	case "lease-keys":
		info, err := a.client.Load().DescribeLease(ctx, a.lease.Load().ID())
		if err != nil {
			return nil, err
		}
		count := len(info.Keys)
		return []string{strconv.Itoa(count), fmt.Sprintf("x%x", info.Keys[count-1])}, nil
	case "lease-lost":
		<-a.lease.Load().Done()
		return nil, nil
	case "revoke":
		return nil, a.lease.Load().Revoke(ctx)
	case "lock":
		lock, err := a.client.Load().Lock(ctx, toKey(args[0]), pinion.WithTTL(toTime(args[1])))
		if err != nil {
			return nil, err
		}
		a.lock.Store(lock)
		return []string{fmt.Sprint(lock.Fence())}, nil
	}
	return nil, a.lock.Load().Unlock(ctx)
}

func (a *adapter) flood(ctx context.Context, count int, request string, args []string) []string {
	run := a.floodCall(ctx, request, args)
	var done, undetermined, failed atomic.Int64
	var calls sync.WaitGroup
	call := func(number int) {
		defer calls.Done()
		switch err := run(number); {
		case err == nil:
			done.Add(1)
		case errors.Is(err, pinion.ErrUndetermined):
			undetermined.Add(1)
		default:
			failed.Add(1)
		}
	}
	calls.Add(count)
	for i := 0; i < count; i++ {
		go call(i)
	}
	calls.Wait()
	return []string{fmt.Sprint(done.Load(), undetermined.Load(), failed.Load())}
}

// floodCall returns the function that makes one call of a flood.
func (a *adapter) floodCall(ctx context.Context, request string, args []string) func(int) error {
	if request == "next" {
		watchers := *a.watchers.Load()
		return func(number int) error { return errorOf(watchers[number].Next(ctx)) }
	}
	client := a.client.Load()
	key := toKey(args[0])
	switch request {
	case "get":
		return func(int) error { return errorOf(client.Get(ctx, key)) }
	case "nest":
		levels := must(strconv.Atoi(args[1]))
		return func(number int) error { return nest(ctx, client, fmt.Sprint(key, number), levels) }
	}
	value := toBytes(args[1])
	return func(int) error { return client.Put(ctx, key, value) }
}

// nest runs a transaction that reads and writes its key, with so many levels of them within it.
func nest(ctx context.Context, client *pinion.Client, key string, levels int) error {
	return errorOf(client.Transact(ctx, func(tx *pinion.Txn) error {
		_, err := tx.Get(key)
		tx.Put(key, []byte("v"))
		if err != nil || levels == 0 {
			return err
		}
		return nest(ctx, client, key+"/", levels-1)
	}))
}

func (a *adapter) beginWatches(ctx context.Context, count int, key string) error {
	watchers := make([]*pinion.Watcher, count)
	errs := make(chan error, count)
	keys := pinion.Range{Start: key, End: key + "\x00"}
	for i := range watchers {
		go func(i int) {
			var err error
			watchers[i], err = a.client.Load().Watch(ctx, keys)
			errs <- err
		}(i)
	}
	for range watchers {
		if err := <-errs; err != nil {
			return err
		}
	}
	a.watchers.Store(&watchers)
	return nil
}

func errorOf[T any](_ T, err error) error { return err }
