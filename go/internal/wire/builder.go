package wire

// A Builder appends messages of one segment to a buffer. Offsets count bytes from its start.
type Builder struct {
	Bytes []byte

	start   int
	end     int
	omitted uint64
}

// Begin starts a message that may have bytesMax bytes, and returns the offset of its root pointer.
func (b *Builder) Begin(bytesMax int) int {
	b.start = len(b.Bytes)
	b.end = b.start + bytesMax
	b.omitted = 0
	return b.allocate(2) + 8
}

// End completes the message and returns its size. It removes a message that is too large.
func (b *Builder) End() (size uint64, fits bool) {
	size = uint64(len(b.Bytes)-b.start) + b.omitted
	if b.omitted > 0 || len(b.Bytes) > b.end {
		b.Bytes = b.Bytes[:b.start]
		return size, false
	}
	b.Uint32(b.start+4, uint32(size/8-1))
	return size, true
}

// Struct appends a struct of zeros, and returns its offset.
func (b *Builder) Struct(pointer, dataWords, pointers int) int {
	at := b.allocate(dataWords + pointers)
	target := at
	if dataWords+pointers == 0 {
		// An empty struct refers to its own pointer, which would otherwise be null.
		target = pointer
	}
	b.point(pointer, target, structPointer, uint32(dataWords|pointers<<16))
	return at
}

// Structs appends a list of structs of zeros, and returns the offset of the first.
func (b *Builder) Structs(pointer, count, dataWords, pointers int) int {
	words := count * (dataWords + pointers)
	tag := b.allocate(1 + words)
	b.point(pointer, tag, listPointer, uint32(words<<3|compositeElements))
	b.Uint32(tag, uint32(count<<2))
	b.Uint32(tag+4, uint32(dataWords|pointers<<16))
	return tag + 8
}

// Bool sets a bit, which counts from the offset.
func (b *Builder) Bool(at, bit int, value bool) {
	if value {
		b.Bytes[at+bit/8] |= 1 << (bit % 8)
	}
}

// Uint16 sets a field.
func (b *Builder) Uint16(at int, value uint16) { little.PutUint16(b.Bytes[at:], value) }

// Uint32 sets a field.
func (b *Builder) Uint32(at int, value uint32) { little.PutUint32(b.Bytes[at:], value) }

// Uint64 sets a field.
func (b *Builder) Uint64(at int, value uint64) { little.PutUint64(b.Bytes[at:], value) }

// Data appends bytes.
func (b *Builder) Data(pointer int, value []byte) { copy(b.byteList(pointer, len(value)), value) }

// Key appends a string as Data.
func (b *Builder) Key(pointer int, value string) { copy(b.byteList(pointer, len(value)), value) }

// Text appends a string and its terminator.
func (b *Builder) Text(pointer int, value Text) { copy(b.byteList(pointer, len(value)+1), value) }

// Keys appends strings as a list of Data.
func (b *Builder) Keys(pointer int, values []string) {
	at := b.allocate(len(values))
	b.point(pointer, at, listPointer, uint32(len(values)<<3|pointerElements))
	for i, value := range values {
		b.Key(at+8*i, value)
	}
}

// Texts appends a list of Text.
func (b *Builder) Texts(pointer int, values []Text) {
	at := b.allocate(len(values))
	b.point(pointer, at, listPointer, uint32(len(values)<<3|pointerElements))
	for i, value := range values {
		b.Text(at+8*i, value)
	}
}

// Uint64s appends a list of numbers.
func (b *Builder) Uint64s(pointer int, values []uint64) {
	at := b.allocate(len(values))
	b.point(pointer, at, listPointer, uint32(len(values)<<3|wordElements))
	for i, value := range values {
		b.Uint64(at+8*i, value)
	}
}

// Capability sets a pointer to a capability.
func (b *Builder) Capability(pointer int, value Capability) {
	if value != 0 {
		b.Uint64(pointer, uint64(value-1)<<32|otherPointer)
	}
}

// byteList returns the bytes to fill. It only counts those of a message that is too large.
func (b *Builder) byteList(pointer, size int) []byte {
	if size > b.end-len(b.Bytes) {
		b.omitted += (uint64(size) + 8) &^ 7
		return nil
	}
	at := b.allocate((size + 7) / 8)
	b.point(pointer, at, listPointer, uint32(size)<<3|byteElements)
	return b.Bytes[at : at+size]
}

func (b *Builder) allocate(words int) int {
	at := len(b.Bytes)
	b.Bytes = append(b.Bytes, make([]byte, 8*words)...)
	return at
}

func (b *Builder) point(pointer, target int, kind, upper uint32) {
	lower := uint32((target-pointer-8)>>1) | kind
	b.Uint64(pointer, uint64(upper)<<32|uint64(lower))
}
