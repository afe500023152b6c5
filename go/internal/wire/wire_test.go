package wire_test

// The shared suite in tests/clients compares the codec with the reference implementation.

import (
	"encoding/binary"
	"errors"
	"math/rand"
	"reflect"
	"runtime"
	"testing"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

func encode(value wire.Value) []byte {
	var b wire.Builder
	value.Encode(&b, b.Begin(1<<24))
	b.End()
	return b.Bytes
}

func decode(bytes []byte, value wire.Value) error {
	var m wire.Message
	value.Decode(m.Root(bytes))
	return m.Err()
}

func segment(words ...uint64) []byte {
	bytes := binary.LittleEndian.AppendUint64(nil, uint64(len(words))<<32)
	for _, word := range words {
		bytes = binary.LittleEndian.AppendUint64(bytes, word)
	}
	return bytes
}

var sample = &generated.TxnAtomicWriteRequest{
	Header: &generated.TxnHeader{TimeoutMs: 7},
	Mutations: []generated.TxnMutation{
		{Key: "a\x00\xff", Put: []byte("value")},
		{Key: "b", Which: generated.TxnMutationIsAdd, Add: &generated.TxnAddition{Amount: -3}},
		{Key: "c", Put: []byte{}, Condition: &generated.TxnCondition{}},
	},
}

func TestAValueIsReadAsItWasWritten(t *testing.T) {
	read := new(generated.TxnAtomicWriteRequest)
	if err := decode(encode(sample), read); err != nil || !reflect.DeepEqual(read, sample) {
		t.Fatalf("read %+v, %v", read, err)
	}
}

func TestDamagedMessagesGiveAValueOrATypedError(t *testing.T) {
	random, values, refused := rand.New(rand.NewSource(1)), generated.All(), 0
	for round := 0; round < 50_000; round++ {
		bytes := encode(sample)
		for flips := random.Intn(6); flips > 0; flips-- {
			bytes[random.Intn(len(bytes))] ^= 1 << random.Intn(8)
		}
		if round%10 == 0 {
			bytes = bytes[:random.Intn(len(bytes))]
		}
		other := values[round%len(values)]
		for _, value := range []wire.Value{new(generated.TxnAtomicWriteRequest), other} {
			if err := decode(bytes, value); errors.As(err, new(wire.Error)) {
				refused++
			} else if err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
		}
	}
	if refused < 10_000 {
		t.Fatalf("only %d messages were refused", refused)
	}
}

func TestAMessageCannotClaimMoreThanItHolds(t *testing.T) {
	const root = 1<<32 | 1<<48
	shared := []uint64{root, 0, 1 | 6<<32 | 1000<<35}
	for i := uint64(0); i < 1000; i++ {
		shared = append(shared, 1|(999-i)<<2|2<<32|80_000<<35)
	}
	shared = append(shared, make([]uint64, 10_000)...)
	for name, test := range map[string]struct {
		bytes []byte
		value wire.Value
	}{
		"void elements": {segment(root, 0, 1|(1<<29-1)<<35), new(generated.RawBatchAnswer)},
		"empty structs": {segment(root, 0, 1|7<<32, (1<<29)<<2), new(generated.RawBatchAnswer)},
		"shared target": {segment(shared...), new(generated.TransactionGetParams)},
		"far cycle":     {segment(2), new(generated.RawBatchAnswer)},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := decode(test.bytes, test.value)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; err == nil || allocated > 1<<20 {
			t.Errorf("%s: allocated %d bytes, and got %v", name, allocated, err)
		}
	}
}

func TestAMessageOverTheLimitIsMeasuredAndRemoved(t *testing.T) {
	put := &generated.RawPutRequest{Key: "k", Value: make([]byte, 1<<20)}
	b := wire.Builder{Bytes: []byte("earlier.")}
	put.Encode(&b, b.Begin(1000))
	size, fits := b.End()
	if fits || size < 1<<20 || string(b.Bytes) != "earlier." || cap(b.Bytes) > 1000 {
		t.Fatalf("size %d, fits %v, buffer %q of %d", size, fits, b.Bytes, cap(b.Bytes))
	}
}
