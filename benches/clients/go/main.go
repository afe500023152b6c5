// Bench measures the processor time that a Go client takes for a key. See ../README.md.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"math"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gomodule/redigo/redis"
	"pinion.invalid/pinion"
)

const (
	keyCount   = 4096
	valueBytes = 100
)

var (
	keys   [keyCount]string
	values [keyCount][]byte
)

// A side makes count operations of this name.
type side func(operation string, inFlight, count int)

func main() {
	if len(os.Args) != 6 {
		log.Fatal("usage: bench pinion|redigo|redigo-pool HOST:PORT OPERATION IN_FLIGHT COUNT")
	}
	open, ok := map[string]func(string) side{
		"pinion": openPinion, "redigo": openRedigo, "redigo-pool": openRedigoPool,
	}[os.Args[1]]
	if !ok {
		log.Fatalf("there is no side %q", os.Args[1])
	}
	operation := os.Args[3]
	inFlight, count := must(strconv.Atoi(os.Args[4])), must(strconv.Atoi(os.Args[5]))
	for i := range keys {
		keys[i] = fmt.Sprintf("bench/%08d", i)
		values[i] = []byte(keys[i] + strings.Repeat(".", valueBytes-len(keys[i])))
	}
	run := open(os.Args[2])
	if operation == "get" || operation == "put" {
		run("put", inFlight, keyCount)
	}
	run(operation, inFlight, count/5)
	fmt.Println("warm")
	tries.Store(0)
	began, before := time.Now(), processorTime()
	run(operation, inFlight, count)
	spent, calls := processorTime()-before, float64(count)
	fmt.Printf(
		"{\"cpu_us_per_key\": %.3f, \"per_second\": %.3f, \"tries\": %.3f}\n",
		spent.Seconds()*1e6/calls, calls/time.Since(began).Seconds(), float64(tries.Load())/calls,
	)
}

func openPinion(address string) side {
	ctx, client := context.Background(), must(pinion.New([]string{address}))
	return withGoroutines(map[string]func(i int){
		"get":      func(i int) { checkValue(i, must(client.Get(ctx, keys[i%keyCount]))) },
		"put":      func(i int) { check(client.Put(ctx, keys[i%keyCount], values[i%keyCount])) },
		"read":     func(int) { balance(must(client.Snapshot().Get(ctx, anyAccount()))) },
		"transfer": func(int) { must(client.Transact(ctx, transfer())) },
		"large":    func(i int) { must(client.Transact(ctx, writeLarge(i))) },
	})
}

func openRedigoPool(address string) side {
	pool := &redis.Pool{
		MaxIdle: math.MaxInt,
		Dial:    func() (redis.Conn, error) { return redis.Dial("tcp", address) },
	}
	do := func(command string, arguments ...any) any {
		connection := pool.Get()
		reply := must(connection.Do(command, arguments...))
		check(connection.Close())
		return reply
	}
	return withGoroutines(map[string]func(i int){
		"get": func(i int) { checkValue(i, must(redis.Bytes(do("GET", keys[i%keyCount]), nil))) },
		"put": func(i int) { checkOK(do("SET", keys[i%keyCount], values[i%keyCount])) },
	})
}

// withGoroutines gives each call in flight a goroutine.
func withGoroutines(operations map[string]func(i int)) side {
	return func(operation string, inFlight, count int) {
		operate, ok := operations[operation]
		if !ok {
			log.Fatalf("there is no operation %q", operation)
		}
		var callers sync.WaitGroup
		var taken atomic.Int64
		next := func() int { return int(taken.Add(1)) - 1 }
		callers.Add(inFlight)
		for caller := 0; caller < inFlight; caller++ {
			go func() {
				defer callers.Done()
				for i := next(); i < count; i = next() {
					operate(i)
				}
			}()
		}
		callers.Wait()
	}
}

func openRedigo(address string) side {
	connection := must(redis.Dial("tcp", address))
	return func(operation string, inFlight, count int) {
		isPut := operation == "put"
		if !isPut && operation != "get" {
			log.Fatalf("redigo has no operation %q", operation)
		}
		for first := 0; first < count; first += inFlight {
			end := first + inFlight
			if end > count {
				end = count
			}
			for i := first; i < end; i++ {
				if isPut {
					check(connection.Send("SET", keys[i%keyCount], values[i%keyCount]))
				} else {
					check(connection.Send("GET", keys[i%keyCount]))
				}
			}
			check(connection.Flush())
			for i := first; i < end; i++ {
				if !isPut {
					checkValue(i, must(redis.Bytes(connection.Receive())))
				} else {
					checkOK(must(connection.Receive()))
				}
			}
		}
	}
}

func checkValue(i int, value []byte) {
	if !bytes.Equal(value, values[i%keyCount]) {
		log.Fatalf("%s has the value %q", keys[i%keyCount], value)
	}
}

func checkOK(reply any) {
	if reply != "OK" {
		log.Fatalf("a put has the reply %v", reply)
	}
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
