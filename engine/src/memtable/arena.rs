//! The memory of a family's entries: chunks that are only appended to.
//!
//! An entry's [`Position`] is a chunk's number and an offset in units of eight bytes, in 32 bits.
//! An entry never moves.
//!
//! ```text
//! offset  size  name       meaning
//! 0       8     tag        sequence << 1 | (1 for a put, 0 for a delete)
//! 8       4     key_len
//! 12      4     value_len
//! 16      …     key, value, and nothing up to a multiple of eight bytes
//! ```

use crate::table::{EntryKind, EntryRef};

/// Length of a chunk at most; a longer entry has a chunk of its own.
const CHUNK_BYTES: usize = 1 << 20;
/// Length of the first chunks, so that many small trees cost little.
const FIRST_CHUNK_BYTES: usize = 512;
/// A smaller arena doubles.
const DOUBLING_BYTES_MAX: usize = 2 << 10;
/// A new chunk adds at most one part in so many to the arena. Its unused space counts against the
/// budget of all memtables.
const GROWTH_SHARE: usize = 16;
const UNIT: usize = 8;
const UNITS_BITS: u32 = (CHUNK_BYTES / UNIT).trailing_zeros();
const HEADER_LEN: usize = 16;
const CACHE_LINE_BYTES: usize = 64;
/// The lines of an entry that are asked for ahead. What lies behind them the processor sees coming.
const TOUCHED_LINES: [usize; 3] = [0, 1, 2];
/// A walk prefetches so many entries ahead, on the guess that they have equal lengths.
const WALKED_AHEAD: usize = 16;
/// Chunks that a position can name.
const CHUNKS_MAX: usize = 1 << (u32::BITS - UNITS_BITS);

/// Where an entry is. A newer entry has a higher position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(pub(super) u32);

/// The end of an arena's entries at some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WritePosition {
    chunk: usize,
    offset: usize,
}

/// Bytes that an arena takes at most: what positions can name.
pub(super) const ARENA_BYTES_MAX: usize = CHUNKS_MAX * CHUNK_BYTES;

#[derive(Default)]
#[repr(C)]
pub(super) struct Arena {
    /// The last chunk. It is not among the others, to spare a write a cache miss.
    open: Vec<u8>,
    /// An entry longer than a chunk stands alone, at offset 0 of a chunk that is longer too.
    chunks: Vec<Vec<u8>>,
    allocated: usize,
}

impl Arena {
    /// Bytes taken from the allocator.
    pub(super) fn allocated_bytes(&self) -> usize {
        self.allocated + self.chunks.capacity() * size_of::<Vec<u8>>()
    }

    /// Bytes that the entries take.
    pub(super) fn used_bytes(&self) -> usize {
        self.chunks.iter().map(Vec::len).sum::<usize>() + self.open.len()
    }

    /// Bytes that fit without another chunk.
    #[inline]
    pub(super) fn free_bytes(&self) -> usize {
        self.open.capacity() - self.open.len()
    }

    /// The entry that has this byte of the [`used_bytes`](Self::used_bytes).
    pub(super) fn entry_at(&self, mut offset: usize) -> Option<EntryRef<'_>> {
        let (mut chunk, mut end) = (0, 0);
        while let Some(behind) = self.chunks.get(chunk).and_then(|it| offset.checked_sub(it.len()))
        {
            (chunk, offset) = (chunk + 1, behind);
        }
        self.entries_since(WritePosition { chunk, offset: 0 }).find(|entry| {
            end += Self::entry_len(entry.key.len(), entry.value.len());
            offset < end
        })
    }

    pub(super) fn write_position(&self) -> WritePosition {
        WritePosition { chunk: self.chunks.len(), offset: self.open.len() }
    }

    /// The entries that were pushed from `from` on, in that order.
    pub(super) fn entries_since(
        &self,
        mut from: WritePosition,
    ) -> impl Iterator<Item = EntryRef<'_>> {
        std::iter::from_fn(move || self.next(&mut from).map(|position| self.entry(position)))
    }

    /// The entry that was pushed at `from`, which then moves behind it.
    #[inline]
    pub(super) fn next(&self, from: &mut WritePosition) -> Option<Position> {
        if from.offset == self.chunk(from.chunk).len() {
            if from.chunk == self.chunks.len() {
                return None;
            }
            *from = WritePosition { chunk: from.chunk + 1, offset: 0 };
        }
        let position = position(from.chunk, from.offset);
        let (bytes, _, key_len, value_len) = self.parts(position);
        let len = Self::entry_len(key_len, value_len);
        touch_later_key(bytes, len, key_len);
        from.offset += len;
        Some(position)
    }

    /// The next entries of one chunk with their keys, faster than by [`next`](Self::next). `from`
    /// moves behind each.
    #[inline]
    pub(super) fn keys_in_chunk(
        &self,
        from: &mut WritePosition,
    ) -> impl Iterator<Item = (Position, &[u8])> {
        if from.offset == self.chunk(from.chunk).len() && from.chunk < self.chunks.len() {
            *from = WritePosition { chunk: from.chunk + 1, offset: 0 };
        }
        let (chunk, first) = (self.chunk(from.chunk), position(from.chunk, 0));
        std::iter::from_fn(move || {
            let (header, rest) = chunk.get(from.offset..)?.split_first_chunk()?;
            let (_, key_len, value_len) = read_header(header);
            let len = Self::entry_len(key_len, value_len);
            touch_later_key(rest, len, key_len);
            let units = u32::try_from(from.offset / UNIT).ok()?;
            from.offset += len;
            Some((Position(first.0 | units), &rest[..key_len]))
        })
    }

    /// Bytes that an entry takes.
    #[inline]
    pub(super) fn entry_len(key_len: usize, value_len: usize) -> usize {
        (HEADER_LEN + key_len + value_len).next_multiple_of(UNIT)
    }

    /// Appends an entry, with the byte `first` before its key.
    #[inline]
    pub(super) fn push(&mut self, first: u8, entry: EntryRef<'_>) {
        let len = Self::entry_len(1 + entry.key.len(), entry.value.len());
        if self.free_bytes() < len {
            self.add_chunk(len);
        }
        let end = self.open.len() + len;
        let tag = (entry.sequence << 1) | u64::from(entry.kind == EntryKind::Put);
        let mut head = [first; HEADER_LEN + 1];
        head[..8].copy_from_slice(&tag.to_le_bytes());
        head[8..12].copy_from_slice(&(1 + length(entry.key)).to_le_bytes());
        head[12..HEADER_LEN].copy_from_slice(&length(entry.value).to_le_bytes());
        self.open.extend_from_slice(&head);
        self.open.extend_from_slice(entry.key);
        self.open.extend_from_slice(entry.value);
        self.open.resize(end, 0);
    }

    #[inline]
    fn chunk(&self, number: usize) -> &[u8] {
        self.chunks.get(number).unwrap_or(&self.open)
    }

    #[cold]
    fn add_chunk(&mut self, len: usize) {
        let least = self.allocated.clamp(FIRST_CHUNK_BYTES, DOUBLING_BYTES_MAX);
        let wanted = (self.allocated / GROWTH_SHARE).clamp(least, CHUNK_BYTES);
        // With few lengths, the allocator can give one memtable the chunks that another has freed.
        let chunk = Vec::with_capacity(len.max(1 << wanted.ilog2()));
        self.allocated += chunk.capacity();
        let full = std::mem::replace(&mut self.open, chunk);
        if !full.is_empty() {
            self.chunks.push(full);
        }
    }

    #[inline]
    pub(super) fn entry(&self, position: Position) -> EntryRef<'_> {
        let (bytes, tag, key_len, value_len) = self.parts(position);
        let (key, rest) = bytes.split_at(key_len);
        let kind = if tag & 1 == 1 { EntryKind::Put } else { EntryKind::Delete };
        EntryRef { key, sequence: tag >> 1, kind, value: &rest[..value_len] }
    }

    /// Asks the memory for an entry's first bytes.
    #[inline]
    pub(super) fn touch(&self, position: Position) {
        let (chunk, offset) = locate(position);
        let bytes = self.chunk(chunk);
        let lines = TOUCHED_LINES.map(|line| bytes.get(offset + line * CACHE_LINE_BYTES));
        lines.into_iter().flatten().for_each(pinion_runtime::prefetch);
    }

    /// Prefetches an entry's header and a short key, but not its value.
    #[inline]
    pub(super) fn touch_key(&self, position: Position) {
        let (chunk, offset) = locate(position);
        let ends = [0, CACHE_LINE_BYTES - UNIT].map(|end| self.chunk(chunk).get(offset + end));
        ends.into_iter().flatten().for_each(pinion_runtime::prefetch);
    }

    /// The entry's key and sequence.
    #[inline]
    pub(super) fn key(&self, position: Position) -> (&[u8], u64) {
        let (bytes, tag, key_len, _) = self.parts(position);
        (&bytes[..key_len], tag >> 1)
    }

    #[inline]
    fn parts(&self, position: Position) -> (&[u8], u64, usize, usize) {
        let (chunk, offset) = locate(position);
        let bytes = &self.chunk(chunk)[offset..];
        let (header, rest) =
            bytes.split_first_chunk::<HEADER_LEN>().expect("positions are of entries");
        let (tag, key_len, value_len) = read_header(header);
        (rest, tag, key_len, value_len)
    }
}

/// Prefetches for a walk, which is at the key of an entry of `len` bytes. A header and its key
/// often lie in two cache lines.
#[inline]
fn touch_later_key(bytes: &[u8], len: usize, key_len: usize) {
    for ahead in [WALKED_AHEAD * len - HEADER_LEN, WALKED_AHEAD * len + key_len] {
        bytes.get(ahead).into_iter().for_each(pinion_runtime::prefetch);
    }
}

/// An entry's tag, and the lengths of its key and its value.
#[inline]
fn read_header(header: &[u8; HEADER_LEN]) -> (u64, usize, usize) {
    let [tag, lengths] = *header.as_chunks::<8>().0 else {
        unreachable!("sixteen bytes are two times eight")
    };
    let lengths = u64::from_le_bytes(lengths);
    #[expect(clippy::cast_possible_truncation, reason = "the low half is the key's length")]
    let key_len = lengths as u32;
    let value_len = usize::try_from(lengths >> 32).unwrap_or(usize::MAX);
    (u64::from_le_bytes(tag), key_len as usize, value_len)
}

fn position(chunk: usize, offset: usize) -> Position {
    assert!(chunk < CHUNKS_MAX, "a memtable is rotated long before positions run out");
    let position = (chunk << UNITS_BITS) | (offset / UNIT);
    Position(u32::try_from(position).expect("chunks are counted below CHUNKS_MAX"))
}

/// The chunk and the offset that a position names.
#[inline]
fn locate(position: Position) -> (usize, usize) {
    ((position.0 >> UNITS_BITS) as usize, (position.0 & ((1 << UNITS_BITS) - 1)) as usize * UNIT)
}

fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("keys and values are shorter than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry<'a>(key: &'a [u8], sequence: u64, value: &'a [u8]) -> EntryRef<'a> {
        EntryRef { key, sequence, kind: EntryKind::Put, value }
    }

    fn push(arena: &mut Arena, entry: EntryRef<'_>) -> Position {
        let mut end = arena.write_position();
        arena.push(entry.key[0], EntryRef { key: &entry.key[1..], ..entry });
        arena.next(&mut end).unwrap()
    }

    #[test]
    fn entries_come_back_whatever_their_length() {
        let mut arena = Arena::default();
        let large = vec![7; 3 * CHUNK_BYTES];
        let values: Vec<&[u8]> =
            vec![b"", b"v", &large[..CHUNK_BYTES - 24], &large, b"after", &large[..CHUNK_BYTES]];
        let mut positions = Vec::new();
        for _ in 0..3 {
            for value in &values {
                let sequence = positions.len() as u64 + 1;
                positions.push((
                    push(&mut arena, entry(b"key", sequence, value)),
                    sequence,
                    *value,
                ));
            }
        }
        for (position, sequence, value) in positions {
            assert_eq!(arena.entry(position), entry(b"key", sequence, value));
            assert_eq!(arena.key(position), (&b"key"[..], sequence));
        }
    }

    #[test]
    fn a_growing_arena_copies_nothing_and_has_little_unused_space() {
        let mut arena = Arena::default();
        let first = push(&mut arena, entry(b"key", 1, &[1; 109]));
        let address = arena.key(first).0.as_ptr();
        for count in 2..20_000 {
            push(&mut arena, entry(b"key", 2, &[1; 109]));
            assert!(arena.allocated <= count * 136 + DOUBLING_BYTES_MAX, "{count} entries");
        }
        assert_eq!(arena.key(first).0.as_ptr(), address);
    }

    #[test]
    fn accounting_counts_what_is_allocated() {
        let mut arena = Arena::default();
        for sequence in 1..=100_000 {
            push(&mut arena, entry(b"\0rk000000000000001", sequence, &[1; 100]));
        }
        let sum: usize = arena.chunks.iter().chain([&arena.open]).map(Vec::capacity).sum();
        assert_eq!(arena.allocated_bytes(), sum + arena.chunks.capacity() * size_of::<Vec<u8>>());
        let entries = 100_000 * Arena::entry_len(b"\0rk000000000000001".len(), 100);
        assert!((entries..entries + 2 * CHUNK_BYTES).contains(&arena.allocated_bytes()));
    }
}
