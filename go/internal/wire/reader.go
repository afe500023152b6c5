package wire

// A Struct lies within its segment. Fields that it lacks, like all of the zero value, read as zero.
type Struct struct {
	message   *Message
	at        int32
	dataBytes int32
	pointers  uint16
	segment   uint16
}

// Bool reads a bit.
func (s Struct) Bool(bit int32) bool {
	return bit/8 < s.dataBytes && s.message.bytes[s.at+bit/8]>>(bit%8)&1 != 0
}

// Uint16 reads the field at an offset in bytes.
func (s Struct) Uint16(offset int32) uint16 {
	if offset+2 > s.dataBytes {
		return 0
	}
	return little.Uint16(s.message.bytes[s.at+offset:])
}

// Uint32 reads the field at an offset in bytes.
func (s Struct) Uint32(offset int32) uint32 {
	if offset+4 > s.dataBytes {
		return 0
	}
	return little.Uint32(s.message.bytes[s.at+offset:])
}

// Uint64 reads the field at an offset in bytes.
func (s Struct) Uint64(offset int32) uint64 {
	if offset+8 > s.dataBytes {
		return 0
	}
	return little.Uint64(s.message.bytes[s.at+offset:])
}

// Has reports whether a pointer is not null.
func (s Struct) Has(index uint16) bool {
	return index < s.pointers && little.Uint64(s.message.bytes[s.pointer(index):]) != 0
}

// Struct follows a pointer to a struct.
func (s Struct) Struct(index uint16) Struct {
	target, ok := s.follow(index, structPointer)
	dataWords, pointers := uint16(target.upper), uint16(target.upper>>16)
	if !ok || !s.message.contains(target.segment, target.at, int64(dataWords)+int64(pointers)) {
		return Struct{}
	}
	return Struct{s.message, int32(target.at), 8 * int32(dataWords), pointers, target.segment}
}

// Data returns a copy of bytes, or nil for a null pointer.
func (s Struct) Data(index uint16) []byte {
	view := s.byteList(index)
	if view == nil {
		return nil
	}
	copied := make([]byte, len(view))
	copy(copied, view)
	return copied
}

// Key returns Data as a string.
func (s Struct) Key(index uint16) string { return string(s.byteList(index)) }

// Text returns a text without its terminator.
func (s Struct) Text(index uint16) Text {
	view := s.byteList(index)
	if view == nil {
		return ""
	}
	if len(view) == 0 || view[len(view)-1] != 0 {
		s.message.fail("a text has no terminator")
		return ""
	}
	return Text(view[:len(view)-1])
}

// Keys returns a list of Data as strings.
func (s Struct) Keys(index uint16) []string { return pointerList(s, index, Struct.Key) }

// Texts returns a list of Text.
func (s Struct) Texts(index uint16) []Text { return pointerList(s, index, Struct.Text) }

func pointerList[T any](s Struct, index uint16, read func(Struct, uint16) T) []T {
	list := s.List(index, 1)
	if list.Len > 0 && list.first.pointers == 0 {
		s.message.fail("a list has no pointers")
		return nil
	}
	values := make([]T, list.Len)
	for i := range values {
		values[i] = read(list.At(i), 0)
	}
	return values
}

// Uint64s returns a list of numbers.
func (s Struct) Uint64s(index uint16) []uint64 {
	list := s.List(index, 1)
	if list.Len > 0 && list.first.dataBytes < 8 {
		s.message.fail("a list has no numbers of 64 bits")
		return nil
	}
	numbers := make([]uint64, list.Len)
	for i := range numbers {
		numbers[i] = list.At(i).Uint64(0)
	}
	return numbers
}

// Capability reads a pointer to a capability.
func (s Struct) Capability(index uint16) Capability {
	if !s.Has(index) {
		return 0
	}
	word := little.Uint64(s.message.bytes[s.pointer(index):])
	if uint32(word) != otherPointer {
		s.message.fail("a pointer is no capability")
		return 0
	}
	return Capability(word>>32 + 1)
}

// A List presents its elements as structs. A number or a pointer is its struct's only field.
type List struct {
	Len   int
	first Struct
}

// At returns an element. The index must be less than Len.
func (l List) At(index int) Struct {
	element := l.first
	element.at += int32(index) * (element.dataBytes + 8*int32(element.pointers))
	return element
}

// List follows a pointer to a list. Each element is charged at least elementWords, because the
// caller allocates as much for it, however small it is in the message.
func (s Struct) List(index uint16, elementWords int64) List {
	target, ok := s.follow(index, listPointer)
	if !ok {
		return List{}
	}
	m, count := s.message, int64(target.upper>>3)
	first := Struct{message: m, at: int32(target.at), segment: target.segment}
	switch size := target.upper & 7; size {
	case compositeElements:
		return m.composite(target, elementWords)
	case bitElements:
		m.fail("a list has bits as its elements")
	case pointerElements:
		first.pointers = 1
	default:
		first.dataBytes = 1 << size >> 2
	}
	words := (count*int64(first.dataBytes+8*int32(first.pointers)) + 7) / 8
	if !m.contains(target.segment, target.at, words) || !m.chargeUpTo(count*elementWords, words) {
		return List{}
	}
	return List{int(count), first}
}

func (m *Message) composite(target object, elementWords int64) List {
	words := int64(target.upper >> 3)
	if !m.contains(target.segment, target.at, 1+words) {
		return List{}
	}
	tag := little.Uint64(m.bytes[target.at:])
	count, dataWords, pointers := int64(uint32(tag)>>2), uint16(tag>>32), uint16(tag>>48)
	if tag&3 != structPointer || count*(int64(dataWords)+int64(pointers)) > words {
		m.fail("a list's tag does not fit the list")
	}
	if !m.chargeUpTo(count*elementWords, words) {
		return List{}
	}
	first := Struct{m, int32(target.at + 8), 8 * int32(dataWords), pointers, target.segment}
	return List{int(count), first}
}

func (m *Message) chargeUpTo(words, charged int64) bool {
	if words < charged {
		return m.err == nil
	}
	return m.charge(words - charged)
}

// byteList returns a view of the message, or nil for null or an error.
func (s Struct) byteList(index uint16) []byte {
	target, ok := s.follow(index, listPointer)
	if !ok {
		return nil
	}
	if target.upper&7 != byteElements {
		s.message.fail("a list has no bytes")
	}
	size := int64(target.upper >> 3)
	if !s.message.contains(target.segment, target.at, (size+7)/8) {
		return nil
	}
	return s.message.bytes[target.at : target.at+size]
}

func (s Struct) follow(index uint16, kind uint64) (object, bool) {
	if index >= s.pointers {
		return object{}, false
	}
	return s.message.follow(s.segment, s.pointer(index), kind)
}

func (s Struct) pointer(index uint16) int { return int(s.at+s.dataBytes) + 8*int(index) }
