// Bench measures the processor time that a Go client takes for an operation.
// See ../README.md.
package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gomodule/redigo/redis"
)

const prefix = "bench/"

var (
	keys   []string
	values [][]byte
)

// A side makes count operations of this name.
type side func(operation string, inFlight, count int)

func main() {
	if len(os.Args) != 8 {
		log.Fatal("usage: see benches/clients/README.md")
	}
	open, ok := map[string]func(string) side{
		"pinion": openPinion, "redigo": openRedigo, "redigo-pool": openRedigoPool,
	}[os.Args[1]]
	if !ok {
		log.Fatalf("there is no side %q", os.Args[1])
	}
	operation := os.Args[3]
	inFlight, count := must(strconv.Atoi(os.Args[4])), must(strconv.Atoi(os.Args[5]))
	content := must(os.ReadFile(os.Args[6]))
	for size := must(strconv.Atoi(os.Args[7])); len(content) > 0; content = content[size:] {
		keys = append(keys, fmt.Sprintf("%s%08d", prefix, len(keys)))
		values = append(values, content[:size])
	}
	run := open(os.Args[2])
	run(operation, inFlight, count/5+1)
	fmt.Println("warm")
	must(io.ReadAll(os.Stdin))
	tries.Store(0)
	began, before := time.Now(), processorTime()
	run(operation, inFlight, count)
	spent, calls := processorTime()-before, float64(count)
	fmt.Printf(
		"{\"cpu_us\": %.3f, \"per_second\": %.3f, \"tries\": %.3f}\n",
		spent.Seconds()*1e6/calls, calls/time.Since(began).Seconds(), float64(tries.Load())/calls,
	)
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
		"get": func(i int) { checkValue(i, must(redis.Bytes(do("GET", keys[i]), nil))) },
		"put": func(i int) { checkOK(do("SET", keys[i], values[i])) },
	})
}

// withGoroutines gives each call in flight a goroutine. An operation gets the index of a pair.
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
					operate(i % len(keys))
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
					check(connection.Send("SET", keys[i%len(keys)], values[i%len(keys)]))
				} else {
					check(connection.Send("GET", keys[i%len(keys)]))
				}
			}
			check(connection.Flush())
			for i := first; i < end; i++ {
				if !isPut {
					checkValue(i%len(keys), must(redis.Bytes(connection.Receive())))
				} else {
					checkOK(must(connection.Receive()))
				}
			}
		}
	}
}

func checkValue(i int, value []byte) {
	if !bytes.Equal(value, values[i]) {
		log.Fatalf("%s has the value %q", keys[i], value)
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
