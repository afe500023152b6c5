package tuple

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand"
	"os"
	"reflect"
	"strconv"
	"testing"
)

// An element is in the form that tests/clients/make_tuples.py describes.
type element map[string]json.RawMessage

type vector struct {
	Why, Packed, Start, End string
	Tuple, Prefix           []element
	Inside                  int
}

type vectors struct {
	DepthMax                                  int      `json:"depth_max"`
	AlsoRead                                  []vector `json:"also_read"`
	Sorted, Nans, Ranges, Refused, Unpackable []vector
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func parse[T any](text []byte) (value T) {
	err := json.Unmarshal(text, &value)
	return must(value, err)
}

func load() vectors { return parse[vectors](must(os.ReadFile("../../tests/clients/tuples.json"))) }

func unhex(text string) string { return string(must(hex.DecodeString(text))) }

func toTuple(elements []element) Tuple {
	converted := Tuple{}
	for _, each := range elements {
		for kind, value := range each {
			converted = append(converted, toElement(kind, value))
		}
	}
	return converted
}

func toElement(kind string, value []byte) any {
	switch kind {
	case "tuple":
		return toTuple(parse[[]element](value))
	case "bytes":
		return []byte(unhex(parse[string](value)))
	case "uuid":
		return *(*UUID)([]byte(unhex(parse[string](value))))
	case "float":
		return math.Float32frombits(uint32(must(strconv.ParseUint(parse[string](value), 16, 32))))
	case "double":
		return math.Float64frombits(must(strconv.ParseUint(parse[string](value), 16, 64)))
	case "int":
		number, _ := new(big.Int).SetString(parse[string](value), 10)
		if number.IsInt64() {
			return number.Int64()
		}
		if number.IsUint64() {
			return number.Uint64()
		}
		return number
	}
	return parse[any](value)
}

// describe shows types, and lets a NaN equal itself.
func describe(value any) string {
	nested, ok := value.(Tuple)
	if !ok {
		return fmt.Sprintf("%T(%v)", value, value)
	}
	text := "("
	for _, each := range nested {
		text += describe(each) + ","
	}
	return text + ")"
}

func TestTheVectorsPackAndUnpack(t *testing.T) {
	all := load()
	if all.DepthMax != depthMax || len(all.Sorted) == 0 || len(all.AlsoRead) == 0 {
		t.Fatal("the vectors do not fit this package")
	}
	for _, v := range append(all.Sorted, all.Nans...) {
		key := unhex(v.Packed)
		if must(Pack(toTuple(v.Tuple)...)) != key || must(Pack(must(Unpack(key))...)) != key {
			t.Errorf("%s is packed otherwise", v.Packed)
		}
	}
	for _, v := range append(all.Sorted, all.AlsoRead...) {
		if got := describe(must(Unpack(unhex(v.Packed)))); got != describe(toTuple(v.Tuple)) {
			t.Errorf("%s is unpacked as %s", v.Packed, got)
		}
	}
}

func TestTheRangesOfTheVectors(t *testing.T) {
	for _, v := range load().Ranges {
		start, end, err := Range(toTuple(v.Prefix)...)
		if err != nil || start != unhex(v.Start) || end != unhex(v.End) {
			t.Errorf("got %x to %x and %v, not %s to %s", start, end, err, v.Start, v.End)
		}
	}
}

func TestBadInputIsRefused(t *testing.T) {
	all := load()
	for _, v := range all.Refused {
		if _, err := Unpack(unhex(v.Packed)); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v", v.Why, err)
		}
	}
	cycle := Tuple{nil}
	cycle[0] = cycle
	unpackable := []Tuple{{"\xff"}, {struct{}{}}, {(*big.Int)(nil)}, {[]string{"a"}}, cycle}
	for _, v := range all.Unpackable {
		unpackable = append(unpackable, toTuple(v.Tuple))
	}
	for i, each := range unpackable {
		if key, err := Pack(each...); key != "" || !errors.Is(err, ErrInvalid) {
			t.Errorf("tuple %d: got %q and %v", i, key, err)
		}
	}
}

func TestOtherTypesPackLikeTheirKinds(t *testing.T) {
	type name string
	got := must(Unpack(must(Pack(name("a"), int8(-1), uint16(2), 3, big.NewInt(4), []any{nil}))))
	if !reflect.DeepEqual(got, Tuple{"a", int64(-1), int64(2), int64(3), int64(4), Tuple{nil}}) {
		t.Fatalf("got %s", describe(got))
	}
}

func TestADamagedKeyIsRefusedOrHasATupleThatGivesItBack(t *testing.T) {
	random, sorted := rand.New(rand.NewSource(1)), load().Sorted
	for round := 0; round < 20_000; round++ {
		key := []byte(unhex(sorted[1+random.Intn(len(sorted)-1)].Packed))
		key[random.Intn(len(key))] = byte(random.Intn(0x32))
		unpacked, err := Unpack(string(key))
		if err == nil && must(Pack(unpacked...)) != string(key) || err != nil && unpacked != nil {
			t.Fatalf("%x is unpacked as %s", key, describe(unpacked))
		}
	}
}
