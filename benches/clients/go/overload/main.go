// Overload plays many programs that use the Go client, for `cargo xtask bench tail`.
//
// Its flags mean what those of `pinion bench` mean, and it prints a part of that command's JSON.
// Each of --connections is a client of its own.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"pinion.invalid/pinion"
)

var (
	address     = flag.String("connect", "", "the address of a store")
	name        = flag.String("workload", "", "transfer, lock, add, put, or load for the accounts")
	records     = flag.Uint64("records", 2, "the accounts, or the keys of the puts")
	valueSize   = flag.Int("value-size", 100, "the bytes of a value; at least 8")
	connections = flag.Int("connections", 1, "the clients")
	duration    = flag.Duration("duration", time.Second, "how long to measure")
	begun       = flag.String("begun", "", "a file to create when the clients have connected")

	depth   = flag.Int("depth", 1, "the callers of each client, in a closed loop")
	warmup  = flag.Duration("warmup", 0, "how long a closed loop runs before it measures")
	timeout = flag.Duration("timeout", time.Second, "the time of a call, in a closed loop")

	rate     = flag.String("rate", "", "the calls a second in each step of an open loop: R,...")
	deadline = flag.Duration("deadline", time.Second, "the time of a call, in an open loop")
)

func main() {
	flag.Parse()
	clients := make([]*pinion.Client, *connections)
	for i := range clients {
		clients[i] = must(pinion.New([]string{*address}))
		// A client connects at its first call.
		must(clients[i].Get(context.Background(), "absent"))
	}
	value = make([]byte, *valueSize)
	if *name == "load" {
		openAccounts(clients[0])
		return
	}
	call, ok := workloads[*name]
	if !ok {
		log.Fatalf("there is no workload %q", *name)
	}
	if *begun != "" {
		check(os.MkdirAll(filepath.Dir(*begun), 0o755))
		check(os.WriteFile(*begun, nil, 0o644))
	}
	report := map[string]any{}
	if *rate == "" {
		report["operations_per_second"] = closedLoop(clients, call)
	} else {
		report["steps"] = openLoop(clients, call, rates())
	}
	check(json.NewEncoder(os.Stdout).Encode(report))
}

func rates() (all []float64) {
	for _, text := range strings.Split(*rate, ",") {
		all = append(all, must(strconv.ParseFloat(text, 64)))
	}
	return all
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
