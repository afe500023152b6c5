// Adapter plays the shared suite's requests with the Go client. See ../README.md.
package main

import (
	"bufio"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"pinion.invalid/pinion"
	"pinion.invalid/pinion/internal/wire"
)

const lineBytesMax = 41 << 20

var errAbandoned = errors.New("the step `fail` has ended the transaction")

// An error has the first class that fits.
var classes = []struct {
	name string
	of   []error
}{
	{"undetermined", []error{pinion.ErrUndetermined}},
	{"cancelled", []error{context.Canceled}},
	{"abandoned", []error{errAbandoned}},
	{"denied", []error{pinion.ErrPermissionDenied}},
	{"tls", []error{pinion.ErrTLS}},
	{"invalid", []error{pinion.ErrInvalidArgument}},
	{"condition", []error{pinion.ErrConditionFailed}},
	{"lease", []error{pinion.ErrLeaseEnded, pinion.ErrLeaseForeign}},
	{"conflict", []error{pinion.ErrConflict}},
	{"watch-lost", []error{pinion.ErrWatchLost}},
	{"unavailable", []error{pinion.ErrUnavailable, pinion.ErrTimedOut}},
}

func classOf(err error) string {
	for _, class := range classes {
		for _, sentinel := range class.of {
			if errors.Is(err, sentinel) {
				return class.name
			}
		}
	}
	if errors.As(err, new(*pinion.Error)) || errors.As(err, new(wire.Error)) {
		return "failed"
	}
	return "untyped"
}

func main() {
	var a adapter
	var output sync.Mutex
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, lineBytesMax)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		id := words[0]
		ctx, cancel := context.WithCancel(context.Background())
		a.cancels.Store(id, cancel)
		go func() {
			defer cancel()
			results, err := a.serve(ctx, words[1], words[2:])
			a.cancels.Delete(id)
			if err != nil {
				text := strings.Fields(err.Error())
				results = append([]string{id, "error", classOf(err)}, text...)
			} else {
				results = append([]string{id, "ok"}, results...)
			}
			output.Lock()
			defer output.Unlock()
			fmt.Println(strings.Join(results, " "))
		}()
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatalf("a request is malformed: %v", err)
	}
	return value
}

func toBytes(word string) []byte {
	if word == "-" {
		return nil
	}
	return append([]byte{}, must(hex.DecodeString(word[1:]))...)
}

func toKey(word string) string { return string(toBytes(word)) }

func toTime(word string) time.Duration {
	return time.Duration(must(strconv.Atoi(word))) * time.Millisecond
}

func toText(word string) string {
	if word == "-" {
		return ""
	}
	return word
}

func toWords(values ...[]byte) (words []string) {
	for _, value := range values {
		if value == nil {
			words = append(words, "-")
		} else {
			words = append(words, "x"+hex.EncodeToString(value))
		}
	}
	return words
}
