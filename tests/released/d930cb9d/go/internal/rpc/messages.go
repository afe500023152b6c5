package rpc

// The layouts of the messages of rpc.capnp that a client needs.

import "pinion.invalid/pinion/internal/wire"

// The members of Message.
const (
	abortMessage     = 1
	callMessage      = 2
	returnMessage    = 3
	finishMessage    = 4
	bootstrapMessage = 8
)

// The members of Return.
const (
	resultsReturn   = 0
	exceptionReturn = 1
)

const (
	noFinishNeededBit = 33
	promisedAnswer    = 1
	getPointerField   = 1
	senderHosted      = 1
	// The size of a message without parameters is below this.
	controlBytesMax = 256
)

// A Target is the capability that receives a call.
type Target struct {
	kind targetKind
	// The id of an import or of a question.
	id uint32
}

type targetKind uint8

const (
	imported targetKind = iota
	// The capability is the answer to a question.
	answer
	// The capability is the first pointer of the answer.
	answerField
)

func beginMessage(b *wire.Builder, bytesMax int, member uint16) (pointer int) {
	message := b.Struct(b.Begin(bytesMax), 1, 1)
	b.Uint16(message, member)
	return message + 8
}

func writeBootstrap(b *wire.Builder, id uint32) {
	b.Uint32(b.Struct(beginMessage(b, controlBytesMax, bootstrapMessage), 1, 1), id)
	b.End()
}

// writeFinish also releases the capabilities of the answer.
func writeFinish(b *wire.Builder, id uint32) {
	b.Uint32(b.Struct(beginMessage(b, controlBytesMax, finishMessage), 1, 0), id)
	b.End()
}

func writeCall(b *wire.Builder, id uint32, call *Call, bytesMax int) error {
	at := b.Struct(beginMessage(b, bytesMax, callMessage), 3, 3)
	b.Uint32(at, id)
	b.Uint16(at+4, call.Method.Number)
	b.Uint64(at+8, call.Method.Interface)
	writeTarget(b, at+24, call.Target)
	payload := b.Struct(at+32, 0, 2)
	if call.Params != nil {
		call.Params.Encode(b, payload)
	}
	if size, fits := b.End(); !fits {
		return &TooLarge{Size: size, Limit: bytesMax}
	}
	return nil
}

func writeTarget(b *wire.Builder, pointer int, target Target) {
	at := b.Struct(pointer, 1, 1)
	if target.kind == imported {
		b.Uint32(at, target.id)
		return
	}
	b.Uint16(at+4, promisedAnswer)
	promised := b.Struct(at+8, 1, 1)
	b.Uint32(promised, target.id)
	if target.kind == answerField {
		b.Uint16(b.Structs(promised+8, 1, 1, 0), getPointerField)
	}
}

func readException(s wire.Struct) *Exception {
	return &Exception{Type: ExceptionType(s.Uint16(4)), Reason: string(s.Text(0))}
}

// readImport returns the capability in the first pointer of a payload's content.
func readImport(payload wire.Struct) (Target, error) {
	capability, table := payload.Struct(0).Capability(0), payload.List(1, 1)
	if capability == 0 || capability > wire.Capability(table.Len) {
		return Target{}, wire.Error("an answer lacks its capability")
	}
	descriptor := table.At(int(capability - 1))
	if descriptor.Uint16(0) != senderHosted {
		return Target{}, wire.Error("a capability is not the store's")
	}
	return Target{imported, descriptor.Uint32(4)}, nil
}
