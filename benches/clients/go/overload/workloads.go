package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand"

	"pinion.invalid/pinion"
)

const (
	busyKey = "busy"
	// The accounts that one atomic write opens.
	loadBatch = 500
)

// A workload makes one call or transaction.
type workload func(ctx context.Context, client *pinion.Client) error

var (
	workloads = map[string]workload{"transfer": transfer, "lock": lock, "add": add, "put": put}
	value     []byte
)

// key spreads the records evenly over the range of the keys of `pinion bench`, which the driver
// splits into regions.
func key(record uint64) string {
	return fmt.Sprintf("user%016x", math.MaxUint64 / *records * record)
}

func openAccounts(client *pinion.Client) {
	var puts []pinion.Op
	for record := uint64(0); record < *records; record++ {
		puts = append(puts, pinion.OpPut(key(record), value))
		if len(puts) == loadBatch || record+1 == *records {
			must(client.AtomicWrite(context.Background(), puts...))
			puts = nil
		}
	}
}

// transfer moves 1 between two accounts.
func transfer(ctx context.Context, client *pinion.Client) error {
	first := rand.Uint64() % *records
	second := (first + 1 + rand.Uint64()%(*records-1)) % *records
	from, to := key(first), key(second)
	_, err := client.Transact(ctx, func(tx *pinion.Txn) error {
		found, err := tx.BatchGet(from, to)
		if err != nil {
			return err
		}
		if len(found[0]) != len(value) || len(found[1]) != len(value) {
			return fmt.Errorf("%s or %s is no account", from, to)
		}
		return tx.Write(
			pinion.OpPut(from, credited(found[0], -1)), pinion.OpPut(to, credited(found[1], 1)),
		)
	})
	return err
}

// credited returns a copy of an account with another balance, which is in its first 8 bytes.
func credited(account []byte, amount int64) []byte {
	changed := append([]byte(nil), account...)
	binary.LittleEndian.PutUint64(changed, binary.LittleEndian.Uint64(account)+uint64(amount))
	return changed
}

func lock(ctx context.Context, client *pinion.Client) error {
	_, err := client.Transact(ctx, func(tx *pinion.Txn) error {
		if _, err := tx.Lock(busyKey); err != nil {
			return err
		}
		return tx.Put(busyKey, value)
	})
	return err
}

func add(ctx context.Context, client *pinion.Client) error {
	_, err := client.AtomicWrite(ctx, pinion.OpAdd(busyKey, 1))
	return err
}

func put(ctx context.Context, client *pinion.Client) error {
	return client.Put(ctx, key(rand.Uint64()%*records), value)
}
