// Tour watches, writes and scans raw keys, and then runs transfers: go run . HOST:PORT...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"pinion.invalid/pinion"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx, client := context.Background(), must(pinion.New(os.Args[1:]))
	defer client.Close()
	watcher := must(client.Watch(ctx, pinion.Prefix("session/")))
	for _, key := range []string{"session/0", "session/1", "session/2"} {
		check(client.Put(ctx, key, []byte("open"), pinion.WithTTL(time.Minute)))
	}
	for seen := 0; seen < 3; {
		for _, event := range must(watcher.Next(ctx)) {
			fmt.Println("changed", event.Key)
			seen++
		}
	}
	sessions := client.Scan(ctx, pinion.Prefix("session/"))
	for sessions.Next() {
		fmt.Printf("%s %s\n", sessions.Key(), sessions.Value())
	}
	check(sessions.Err())
	for i := 0; i < 100; i++ {
		must(client.Transact(ctx, func(tx *pinion.Txn) error {
			for key, amount := range map[string]int{"account/alice": -1, "account/bob": 1} {
				value, err := tx.Get(key)
				if err != nil {
					return err
				} else if value == nil {
					value = []byte("100")
				}
				tx.Put(key, []byte(fmt.Sprint(must(strconv.Atoi(string(value)))+amount)))
			}
			return nil
		}))
	}
	balances := must(client.Snapshot().BatchGet(ctx, "account/alice", "account/bob"))
	fmt.Printf("alice %s, bob %s\n", balances[0], balances[1])
}
