// Package wire reads and writes the encoding of Cap'n Proto, for the generated codec and for RPC.
//
// A reader checks every bound, and charges what it visits to a budget that is proportional to the
// message. So no message makes it panic, loop, or allocate much more than the message's size. No
// struct of the codec contains itself, so the schema bounds the depth.
package wire

import "encoding/binary"

// The lowest two bits of a pointer.
const (
	structPointer = 0
	listPointer   = 1
	farPointer    = 2
	otherPointer  = 3
)

// The sizes of a list's elements.
const (
	bitElements       = 1
	byteElements      = 2
	wordElements      = 5
	pointerElements   = 6
	compositeElements = 7
)

var little = binary.LittleEndian

// A Value is a struct of a schema.
type Value interface {
	// Encode appends the struct, and makes the pointer at the offset refer to it.
	Encode(b *Builder, pointer int)
	// Decode replaces all fields with copies of the struct's. The message keeps any error.
	Decode(s Struct)
}

// A Method identifies a method of an interface.
type Method struct {
	Interface uint64
	Number    uint16
}

// Text is the value of a Text field. The codec uses plain strings for Data that holds keys.
type Text string

// A Capability is an index into a message's table of capabilities, plus one. Zero is null.
type Capability uint64

// An UnknownMember is the discriminant of a union's member that is newer than the codec.
type UnknownMember uint16

// An Error says why bytes are not a valid message.
type Error string

func (e Error) Error() string { return "malformed message: " + string(e) }
