// Package tuple encodes tuples as keys that sort as the tuples do. The encoding is FoundationDB's,
// and Pinion's clients in other languages agree with it.
//
//	element              Pack takes                          Unpack gives
//	null                 nil                                 nil
//	bytes                []byte                              []byte
//	text                 string, in UTF-8                    string
//	integer              all integer types, and *big.Int     int64, or else uint64, or else *big.Int
//	floating point       float32, float64                    the same
//	boolean              bool                                bool
//	UUID                 UUID                                UUID
//	nested tuple         Tuple, []any                        Tuple
//
// Pack also takes named types of integers, strings, floats and booleans.
package tuple

import (
	"errors"
	"fmt"
)

const (
	// Tuples may be nested so many levels below the key's own.
	depthMax = 32
	// The magnitude of an integer may have so many bytes.
	integerBytesMax = 255
)

// The type codes.
const (
	nullCode         = 0x00
	bytesCode        = 0x01
	textCode         = 0x02
	nestedCode       = 0x05
	longNegativeCode = 0x0b
	zeroCode         = 0x14
	longPositiveCode = 0x1d
	float32Code      = 0x20
	float64Code      = 0x21
	falseCode        = 0x26
	trueCode         = 0x27
	uuidCode         = 0x30
	// Follows a zero byte that does not end its element.
	escape = 0xff
)

// A Tuple is a sequence of elements.
type Tuple []any

// A UUID has its bytes in the order of its text.
type UUID [16]byte

// ErrInvalid matches all errors of this package: a value has no encoding, or a key is no tuple.
var ErrInvalid = errors.New("invalid tuple")

func invalid(format string, arguments ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, arguments...))
}

// Pack returns the key of a tuple.
func Pack(elements ...any) (string, error) {
	key, err := appendElements(make([]byte, 0, 64), elements, 0)
	return string(key), err
}

// Range returns the range from start to before end, which has the keys of all longer tuples that
// begin with the prefix.
func Range(prefix ...any) (start, end string, err error) {
	key, err := Pack(prefix...)
	if err != nil {
		return "", "", err
	}
	return key + "\x00", key + "\xff", nil
}

// Unpack returns the tuple of a key.
func Unpack(key string) (Tuple, error) {
	r := reader{rest: key}
	elements := Tuple{}
	for r.rest != "" && r.err == nil {
		elements = append(elements, r.element(0))
	}
	if r.err != nil {
		return nil, r.err
	}
	return elements, nil
}
