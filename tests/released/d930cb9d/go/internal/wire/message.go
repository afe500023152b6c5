package wire

const (
	// MessageBytesMax is above the largest answer of any store: a watch's batch of 16 values.
	MessageBytesMax = 1 << 30
	segmentsMax     = 512
	// A message may be read twice over, and this many words more. That leaves room for lists whose
	// structs are smaller than the schema's.
	spareWordsMax = 1 << 16
)

// Size returns the size of the message that begins with head. If head lacks a part of the segment
// table, the result is the size that head needs first.
func Size(head []byte) (int, error) {
	if len(head) < 8 {
		return 8, nil
	}
	if little.Uint32(head) >= segmentsMax {
		return 0, Error("it has too many segments")
	}
	count := int(little.Uint32(head)) + 1
	if len(head) < tableSize(count) {
		return tableSize(count), nil
	}
	size := uint64(tableSize(count))
	for i := 1; i <= count; i++ {
		size += 8 * uint64(little.Uint32(head[4*i:]))
	}
	if size > MessageBytesMax {
		return 0, Error("it is too large")
	}
	return int(size), nil
}

func tableSize(segments int) int { return (4*segments + 11) &^ 7 }

// A Message reads one message at a time. After an error, all reads give default values.
type Message struct {
	bytes []byte
	// Segment i is bytes[bounds[i]:bounds[i+1]].
	bounds    []int
	wordsLeft int64
	err       error
}

// Root begins to read a message with its segment table, and returns its root.
func (m *Message) Root(bytes []byte) Struct {
	*m = Message{bytes: bytes, bounds: m.bounds[:0]}
	size, err := Size(bytes)
	if err == nil && size > len(bytes) {
		err = Error("it is cut off")
	}
	if err != nil {
		m.err = err
		return Struct{}
	}
	count := int(little.Uint32(bytes)) + 1
	m.bounds = append(m.bounds, tableSize(count))
	for i := 0; i < count; i++ {
		m.bounds = append(m.bounds, m.bounds[i]+8*int(little.Uint32(bytes[4+4*i:])))
	}
	m.wordsLeft = int64(size/4) + spareWordsMax
	if m.bounds[0] == m.bounds[1] {
		m.fail("it has no root")
		return Struct{}
	}
	return Struct{message: m, at: int32(m.bounds[0]), pointers: 1}.Struct(0)
}

// Err returns the first error since Root.
func (m *Message) Err() error { return m.err }

// Forget drops the reference to the message's bytes.
func (m *Message) Forget() { m.bytes = nil }

func (m *Message) fail(why Error) {
	if m.err == nil {
		m.err = why
	}
}

// An object is the target of a pointer. Its offset is not yet checked.
type object struct {
	at      int64
	segment uint16
	upper   uint32
}

// follow returns the target of a pointer of this kind. It returns false for null or an error.
func (m *Message) follow(segment uint16, pointer int, kind uint64) (object, bool) {
	word := little.Uint64(m.bytes[pointer:])
	if word == 0 || m.err != nil {
		return object{}, false
	}
	at := near(int64(pointer), word)
	if word&3 == farPointer {
		if segment, at, word = m.land(word); m.err != nil || at < 0 && word == 0 {
			return object{}, false
		}
	}
	if word&3 != kind {
		m.fail("a pointer has the wrong kind")
		return object{}, false
	}
	return object{at: at, segment: segment, upper: uint32(word >> 32)}, true
}

// land reads the landing pad of a far pointer. It returns the target, and the word that describes
// it. A pad with a null pointer gives a negative offset.
func (m *Message) land(far uint64) (segment uint16, at int64, word uint64) {
	isDouble := far&4 != 0
	segment, pad := m.locate(far)
	if !m.contains(segment, pad, 1+int64(far>>2&1)) {
		return 0, 0, 0
	}
	word = little.Uint64(m.bytes[pad:])
	switch {
	case !isDouble && word == 0:
		return 0, -1, 0
	case !isDouble:
		return segment, near(pad, word), word
	case word&7 != farPointer:
		m.fail("a landing pad has no far pointer")
	}
	segment, at = m.locate(word)
	return segment, at, little.Uint64(m.bytes[pad+8:])
}

func (m *Message) locate(far uint64) (segment uint16, at int64) {
	if far>>32 >= uint64(len(m.bounds)-1) {
		m.fail("a pointer names no segment")
		return 0, 0
	}
	return uint16(far >> 32), int64(m.bounds[far>>32]) + int64(uint32(far)&^7)
}

func near(pointer int64, word uint64) int64 { return pointer + 8 + 8*int64(int32(word)>>2) }

// contains checks that words lie within a segment, and charges them.
func (m *Message) contains(segment uint16, at, words int64) bool {
	if at < int64(m.bounds[segment]) || at+8*words > int64(m.bounds[segment+1]) {
		m.fail("a pointer leaves its segment")
	}
	return m.charge(words)
}

func (m *Message) charge(words int64) bool {
	if m.wordsLeft -= words; m.wordsLeft < 0 {
		m.fail("its pointers lead to more than it contains")
	}
	return m.err == nil
}
