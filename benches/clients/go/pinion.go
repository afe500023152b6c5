package main

import (
	"context"
	"log"
	"strconv"

	"pinion.invalid/pinion"
)

const batchKeys = 32

var ctx = context.Background()

func openPinion(address string) side {
	client := must(pinion.New([]string{address}))
	run := withGoroutines(map[string]func(i int){
		"get":       func(i int) { checkValue(i, must(client.Get(ctx, keys[i]))) },
		"put":       func(i int) { check(client.Put(ctx, keys[i], values[i])) },
		"batch-get": func(i int) { batchGet(client, i*batchKeys%len(keys)) },
		"batch-put": func(i int) { batchPut(client, i*batchKeys%len(keys)) },
		"scan":      func(int) { scan(client) },
		"swap": func(i int) {
			if !must(client.CompareAndSwap(ctx, keys[i], values[i], values[i])) {
				log.Fatalf("%s was not swapped", keys[i])
			}
		},
		"delete-range": func(i int) {
			check(client.DeleteRange(ctx, pinion.Range{Start: keys[i], End: keys[i] + "/"}))
		},
		"transaction": func(i int) { must(client.Transact(ctx, rewrite(i))) },
		"lock":        func(i int) { check(must(client.Lock(ctx, keys[i])).Unlock(ctx)) },
		"read":        func(int) { balance(must(client.Snapshot().Get(ctx, anyAccount()))) },
		"transfer":    func(int) { must(client.Transact(ctx, transfer())) },
		"large":       func(i int) { must(client.Transact(ctx, writeLarge(i))) },
	})
	return func(operation string, inFlight, count int) {
		if operation != "watch" {
			run(operation, inFlight, count)
			return
		}
		watcher := must(client.Watch(ctx, pinion.Prefix(prefix)))
		received := make(chan struct{})
		go func() {
			defer close(received)
			receive(watcher, count)
		}()
		run("put", inFlight, count)
		<-received
	}
}

func batchGet(client *pinion.Client, first int) {
	for i, value := range must(client.BatchGet(ctx, keys[first:first+batchKeys]...)) {
		checkValue(first+i, value)
	}
}

func batchPut(client *pinion.Client, first int) {
	pairs := make([]pinion.KeyValue, batchKeys)
	for i := range pairs {
		pairs[i] = pinion.KeyValue{Key: keys[first+i], Value: values[first+i]}
	}
	check(client.BatchPut(ctx, pairs))
}

func scan(client *pinion.Client) {
	pairs := client.Scan(ctx, pinion.Prefix(prefix))
	seen := 0
	for ; pairs.Next(); seen++ {
		checkValue(seen, pairs.Value())
	}
	check(pairs.Err())
	if seen != len(keys) {
		log.Fatalf("a scan has found %d keys", seen)
	}
}

func receive(watcher *pinion.Watcher, count int) {
	for count > 0 {
		for _, event := range must(watcher.Next(ctx)) {
			checkValue(must(strconv.Atoi(event.Key[len(prefix):])), event.Value)
			count--
		}
	}
}
