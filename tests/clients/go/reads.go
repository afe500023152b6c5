package main

import (
	"context"
	"strconv"

	"pinion.invalid/pinion"
)

type openSnapshot struct {
	*pinion.Snapshot
	scans scanStack
}

func (a *adapter) useSnapshot(
	ctx context.Context, request string, args []string,
) (words []string, err error) {
	switch request {
	case "snapshot":
		taken := a.client.Load().Snapshot()
		if args[0] == "held" {
			taken, err = a.client.Load().HoldSnapshot(ctx)
		}
		a.snapshot.Store(&openSnapshot{Snapshot: taken})
		return nil, err
	case "release":
		return nil, a.snapshot.Load().Release(ctx)
	}
	open := a.snapshot.Load()
	// A scan outlives the context of this request.
	reader := open.Reader(context.Background())
	for i := 0; i < len(args); i += 3 {
		read, err := readStep(reader, &open.scans, args[i], toKey(args[i+1]), args[i+2])
		if err != nil {
			return nil, err
		}
		words = append(words, read...)
	}
	return words, nil
}

// readStep takes one of the steps that snapshots and transactions have in common.
func readStep(reader pinion.Reader, scans *scanStack, step, key, arg string) ([]string, error) {
	switch step {
	case "get":
		value, err := reader.Get(key)
		return toWords(value), err
	case "take":
		return scans.take(must(strconv.Atoi(arg)))
	}
	options := map[string][]pinion.Option{
		"reverse": {pinion.WithReverse()}, "keys": {pinion.WithKeysOnly()},
	}
	*scans = append(*scans, reader.Scan(pinion.Prefix(key), options[arg]...))
	return nil, nil
}

// A scanStack has the open scans of a reader, with the latest one last.
type scanStack []*pinion.Iterator

func (s *scanStack) take(count int) ([]string, error) {
	scan := (*s)[len(*s)-1]
	var key, value []byte
	taken := 0
	for ; taken < count && scan.Next(); taken++ {
		key, value = []byte(scan.Key()), scan.Value()
	}
	if taken < count {
		*s = (*s)[:len(*s)-1]
	}
	return toWords([]byte(strconv.Itoa(taken)), key, value), scan.Err()
}
