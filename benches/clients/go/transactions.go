package main

import (
	"fmt"
	"math/rand"
	"strconv"
	"sync/atomic"

	"pinion.invalid/pinion"
)

const (
	accountCount = 64_000
	// A large transaction writes so many values of largeValue's size.
	largeKeyCount = 64
)

var (
	// How often the functions of transactions have run.
	tries      atomic.Int64
	largeValue = make([]byte, 64<<10)
)

func anyAccount() string { return fmt.Sprintf("account/%05d", rand.Intn(accountCount)) }

func balance(value []byte) int { return must(strconv.Atoi(string(value))) }

// transfer returns a function that moves 1 between two accounts.
func transfer() func(*pinion.Txn) error {
	from, to := anyAccount(), anyAccount()
	for to == from {
		to = anyAccount()
	}
	return func(tx *pinion.Txn) error {
		tries.Add(1)
		found, err := tx.BatchGet(from, to)
		if err != nil {
			return err
		}
		tx.Put(from, []byte(strconv.Itoa(balance(found[0])-1)))
		tx.Put(to, []byte(strconv.Itoa(balance(found[1])+1)))
		return nil
	}
}

// rewrite returns a function that reads a key, and writes its value again.
func rewrite(i int) func(*pinion.Txn) error {
	return func(tx *pinion.Txn) error {
		value, err := tx.Get(keys[i])
		if err != nil {
			return err
		}
		checkValue(i, value)
		return tx.Put(keys[i], values[i])
	}
}

// writeLarge returns a function that writes 4 MiB to keys of its own.
func writeLarge(number int) func(*pinion.Txn) error {
	return func(tx *pinion.Txn) error {
		tries.Add(1)
		for i := 0; i < largeKeyCount; i++ {
			tx.Put(fmt.Sprintf("large/%05d/%02d", number, i), largeValue)
		}
		return nil
	}
}
