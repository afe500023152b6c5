package tuple

import (
	"encoding/binary"
	"math"
	"math/big"
	"strings"
	"unicode/utf8"
)

// A reader keeps its first error. Its results mean nothing after that.
type reader struct {
	rest string
	err  error
}

func (r *reader) fail(format string, arguments ...any) {
	if r.err == nil {
		r.err = invalid(format, arguments...)
	}
}

// take returns the next bytes, or zeros if there are too few.
func (r *reader) take(size int) []byte {
	taken := make([]byte, size)
	if copy(taken, r.rest) < size {
		r.fail("the key ends within an element")
		return taken
	}
	r.rest = r.rest[size:]
	return taken
}

func (r *reader) skip(prefix string) bool {
	isThere := strings.HasPrefix(r.rest, prefix)
	if isThere {
		r.rest = r.rest[len(prefix):]
	}
	return isThere
}

func (r *reader) element(depth int) any {
	switch code := r.take(1)[0]; {
	case code == nullCode:
		return nil
	case code == bytesCode:
		return r.escaped()
	case code == textCode:
		text := r.escaped()
		if !utf8.Valid(text) {
			r.fail("a text is not UTF-8")
		}
		return string(text)
	case code == nestedCode:
		return r.nested(depth + 1)
	case longNegativeCode <= code && code <= longPositiveCode:
		return r.integer(code)
	case code == float32Code:
		ordered := uint64(binary.BigEndian.Uint32(r.take(4))) << 32
		return math.Float32frombits(uint32(unorder(ordered) >> 32))
	case code == float64Code:
		return math.Float64frombits(unorder(binary.BigEndian.Uint64(r.take(8))))
	case code == falseCode, code == trueCode:
		return code == trueCode
	case code == uuidCode:
		return *(*UUID)(r.take(len(UUID{})))
	default:
		r.fail("the type code %#02x is not supported", code)
		return nil
	}
}

func (r *reader) escaped() []byte {
	content := []byte{}
	for {
		before, after, found := strings.Cut(r.rest, "\x00")
		if !found {
			r.fail("the key ends within an element")
			return nil
		}
		content, r.rest = append(content, before...), after
		if !r.skip("\xff") {
			return content
		}
		content = append(content, 0)
	}
}

func (r *reader) nested(depth int) Tuple {
	if depth > depthMax {
		r.fail("it is nested more than %d levels deep", depthMax)
	}
	elements := Tuple{}
	for r.err == nil {
		if r.skip("\x00\xff") {
			elements = append(elements, nil)
		} else if r.skip("\x00") {
			break
		} else {
			elements = append(elements, r.element(depth))
		}
	}
	return elements
}

func (r *reader) integer(code byte) any {
	size, isLong := int(code)-zeroCode, code == longNegativeCode || code == longPositiveCode
	take := r.take
	if code < zeroCode {
		size, take = -size, func(size int) []byte { return complement(r.take(size)) }
	}
	if isLong {
		size = int(take(1)[0])
	}
	digits := take(size)
	number := new(big.Int).SetBytes(digits)
	// FoundationDB's package for Python writes the magnitude 2^64 - 1 in the long form.
	isTooLong := isLong && number.IsUint64() && number.Uint64() != math.MaxUint64
	if isTooLong || size > 0 && digits[0] == 0 {
		r.fail("an integer is not in its shortest form")
	}
	if code < zeroCode {
		number.Neg(number)
	}
	switch {
	case number.IsInt64():
		return number.Int64()
	case number.IsUint64():
		return number.Uint64()
	}
	return number
}

func unorder(ordered uint64) uint64 {
	if ordered>>63 == 0 {
		return ^ordered
	}
	return ordered ^ 1<<63
}
