// Bench measures the processor time that a Go client takes for a key. See ../README.md.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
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

// A side makes count gets or puts, going round the keys.
type side func(isPut bool, inFlight, count int)

func main() {
	if len(os.Args) != 6 || os.Args[3] != "get" && os.Args[3] != "put" {
		log.Fatal("usage: bench pinion|redigo HOST:PORT get|put IN_FLIGHT COUNT")
	}
	open, ok := map[string]func(string) side{"pinion": openPinion, "redigo": openRedigo}[os.Args[1]]
	if !ok {
		log.Fatalf("there is no side %q", os.Args[1])
	}
	isPut := os.Args[3] == "put"
	inFlight, count := must(strconv.Atoi(os.Args[4])), must(strconv.Atoi(os.Args[5]))
	for i := range keys {
		keys[i] = fmt.Sprintf("bench/%08d", i)
		values[i] = []byte(keys[i] + strings.Repeat(".", valueBytes-len(keys[i])))
	}
	run := open(os.Args[2])
	run(true, inFlight, keyCount)
	run(isPut, inFlight, count/5)
	before := processorTime()
	run(isPut, inFlight, count)
	spent := processorTime() - before
	fmt.Printf("{\"cpu_us_per_key\": %.3f}\n", spent.Seconds()*1e6/float64(count))
}

func openPinion(address string) side {
	ctx, client := context.Background(), must(pinion.New([]string{address}))
	return func(isPut bool, inFlight, count int) {
		var callers sync.WaitGroup
		var taken atomic.Int64
		next := func() int { return int(taken.Add(1)) - 1 }
		callers.Add(inFlight)
		for caller := 0; caller < inFlight; caller++ {
			go func() {
				defer callers.Done()
				for i := next(); i < count; i = next() {
					if isPut {
						check(client.Put(ctx, keys[i%keyCount], values[i%keyCount]))
					} else {
						checkValue(i, must(client.Get(ctx, keys[i%keyCount])))
					}
				}
			}()
		}
		callers.Wait()
	}
}

func openRedigo(address string) side {
	connection := must(redis.Dial("tcp", address))
	return func(isPut bool, inFlight, count int) {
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
				} else if reply := must(connection.Receive()); reply != "OK" {
					log.Fatalf("a put has the reply %v", reply)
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
