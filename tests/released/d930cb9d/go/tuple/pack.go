package tuple

import (
	"encoding/binary"
	"math"
	"math/big"
	"math/bits"
	"reflect"
	"unicode/utf8"
)

func appendElements(key []byte, elements []any, depth int) (_ []byte, err error) {
	if depth > depthMax {
		return nil, invalid("it is nested more than %d levels deep", depthMax)
	}
	for _, element := range elements {
		if key, err = appendElement(key, element, depth); err != nil {
			return nil, err
		}
	}
	return key, nil
}

func appendElement(key []byte, element any, depth int) ([]byte, error) {
	switch element := element.(type) {
	case nil:
		if depth > 0 {
			return append(key, nullCode, escape), nil
		}
		return append(key, nullCode), nil
	case []byte:
		return appendEscaped(key, bytesCode, element), nil
	case float32:
		// A conversion to float64 would change the bits of some NaNs.
		return appendFloat32(key, element), nil
	case UUID:
		return append(append(key, uuidCode), element[:]...), nil
	case *big.Int:
		return appendBig(key, element)
	case Tuple:
		return appendNested(key, element, depth)
	case []any:
		return appendNested(key, element, depth)
	}
	return appendScalar(key, reflect.ValueOf(element))
}

func appendScalar(key []byte, value reflect.Value) ([]byte, error) {
	switch {
	case value.Kind() == reflect.String && !utf8.ValidString(value.String()):
		return nil, invalid("the string %q is not UTF-8: pass a []byte", value.String())
	case value.Kind() == reflect.String:
		return appendEscaped(key, textCode, value.String()), nil
	case value.CanInt() && value.Int() < 0:
		return appendInteger(key, true, -uint64(value.Int())), nil
	case value.CanInt():
		return appendInteger(key, false, uint64(value.Int())), nil
	case value.CanUint():
		return appendInteger(key, false, value.Uint()), nil
	case value.Kind() == reflect.Float32:
		return appendFloat32(key, float32(value.Float())), nil
	case value.Kind() == reflect.Float64:
		ordered := order(math.Float64bits(value.Float()))
		return binary.BigEndian.AppendUint64(append(key, float64Code), ordered), nil
	case value.Kind() == reflect.Bool && value.Bool():
		return append(key, trueCode), nil
	case value.Kind() == reflect.Bool:
		return append(key, falseCode), nil
	}
	return nil, invalid("an element cannot have the type %v", value.Type())
}

func appendNested(key []byte, elements []any, depth int) ([]byte, error) {
	key, err := appendElements(append(key, nestedCode), elements, depth+1)
	return append(key, 0), err
}

func appendEscaped[T string | []byte](key []byte, code byte, content T) []byte {
	key = append(key, code)
	for i := 0; i < len(content); i++ {
		if key = append(key, content[i]); content[i] == 0 {
			key = append(key, escape)
		}
	}
	return append(key, 0)
}

func appendInteger(key []byte, isNegative bool, magnitude uint64) []byte {
	size := (bits.Len64(magnitude) + 7) / 8
	code := zeroCode + size
	if isNegative {
		code, magnitude = zeroCode-size, ^magnitude
	}
	var digits [8]byte
	binary.BigEndian.PutUint64(digits[:], magnitude)
	return append(append(key, byte(code)), digits[8-size:]...)
}

func appendBig(key []byte, number *big.Int) ([]byte, error) {
	if number == nil {
		return nil, invalid("a *big.Int is nil")
	}
	if number.BitLen() <= 64 {
		return appendInteger(key, number.Sign() < 0, new(big.Int).Abs(number).Uint64()), nil
	}
	if number.BitLen() > 8*integerBytesMax {
		return nil, invalid("an integer has more than %d bytes", integerBytesMax)
	}
	digits := number.Bytes()
	sized := append([]byte{byte(len(digits))}, digits...)
	if number.Sign() < 0 {
		return append(append(key, longNegativeCode), complement(sized)...), nil
	}
	return append(append(key, longPositiveCode), sized...), nil
}

func appendFloat32(key []byte, number float32) []byte {
	ordered := order(uint64(math.Float32bits(number))<<32) >> 32
	return binary.BigEndian.AppendUint32(append(key, float32Code), uint32(ordered))
}

// order makes the bits of floats, with the sign first, sort as their numbers do.
func order(float uint64) uint64 {
	if float>>63 == 1 {
		return ^float
	}
	return float ^ 1<<63
}

func complement(bytes []byte) []byte {
	for i := range bytes {
		bytes[i] = ^bytes[i]
	}
	return bytes
}
