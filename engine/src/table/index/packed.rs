//! An index partition in about a tenth of the memory of a [`IndexNode`](super::IndexNode). It is
//! never written to disk.
//!
//! The bytes begin with the prefix of all separators. Each entry then has only what differs from
//! the entry before it; the first of a group follows an empty entry. All numbers are varints.
//!
//! ```text
//! bytes of the separator that are those of the one before
//! 4 * its other bytes + 2 if there is a gap + 1 if there is a sequence
//! the difference between this block's length and that of the one before, in zigzag form
//! the gap between the two blocks, unless it is 0
//! the sequence, unless it is 0
//! the other bytes of the separator
//! ```
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::{GROUP, check, pointer};
use crate::cache::allocated;
use crate::table::block::{Target, common_len, head_of};
use crate::table::footer::Section;
use pinion_runtime::{prefetch, prefetch_all};
use std::cmp::Ordering;
use std::ops::Range;

const HAS_SEQUENCE: u64 = 1;
const HAS_GAP: u64 = 2;
const FLAG_BITS: u32 = 2;

/// A partition that is searched by a scan of one group of entries.
pub(in crate::table) struct PackedPartition {
    bytes: Box<[u8]>,
    /// The head of each group's first separator, and where the group begins.
    groups: Box<[(u64, usize)]>,
    len: usize,
}

#[derive(Clone, Copy, Default)]
struct Entry<'a> {
    shared: usize,
    own: &'a [u8],
    sequence: u64,
    section: Section,
}

impl PackedPartition {
    /// Packs a partition; what it points to must lie in `within`.
    pub(in crate::table) fn new(part: &[u8], within: &Range<u64>) -> Result<Self, &'static str> {
        let layout = check(part, within)?;
        let mut bytes = layout.prefix(part).to_vec();
        let prefix_len = bytes.len();
        let mut groups = Vec::with_capacity(layout.len().div_ceil(GROUP));
        let (mut key, mut last, mut before) = (Vec::new(), Vec::new(), Section::default());
        for index in 0..layout.len() {
            let record = layout.record(part, index);
            layout.key_into(part, index, &record, index > 0, &mut key);
            let suffix = key.get(prefix_len..).unwrap_or_default();
            if index % GROUP == 0 {
                groups.push((head_of(suffix), bytes.len()));
                last.clear();
                before = Section::default();
            }
            let shared = common_len(&last, suffix);
            let own = suffix.get(shared..).unwrap_or_default();
            let section = pointer(part, &layout, index).unwrap_or_default();
            Entry { shared, own, sequence: layout.sequence(&record), section }
                .write(before, &mut bytes);
            suffix.clone_into(&mut last);
            before = section;
        }
        // The allocator may keep the whole capacity of a vector that shrinks, so this copies.
        Ok(Self { bytes: bytes.as_slice().into(), groups: groups.into(), len: layout.len() })
    }

    /// Prefetches what a search reads first.
    #[inline]
    pub(in crate::table) fn touch(&self) {
        prefetch_all(&*self.groups);
        self.bytes.first().into_iter().for_each(prefetch);
    }

    /// Prefetches the group that probably has `key`.
    pub(in crate::table) fn touch_group(&self, key: &[u8]) -> Option<()> {
        let head = head_of(key.get(self.groups.first()?.1..)?);
        let next = self.groups.partition_point(|&(first, _)| first <= head);
        let end = self.groups.get(next).map_or(self.bytes.len(), |&(_, start)| start);
        self.bytes.get(self.groups.get(next.checked_sub(1)?)?.1..end).map(prefetch_all)
    }

    /// Which pointer leads to what holds `target`; none when all entries stand before it.
    pub(in crate::table) fn search(&self, target: Target<'_>) -> Option<usize> {
        self.find(target).map(|(index, _)| index)
    }

    /// The same, with where that block is.
    pub(in crate::table) fn find(&self, target: Target<'_>) -> Option<(usize, Section)> {
        self.touch();
        let at = |index: usize| Some((index, self.section(index)?));
        let prefix = self.bytes.get(..self.groups.first()?.1)?;
        let Some(suffix) = target.key.strip_prefix(prefix) else {
            return at(0).filter(|_| target.key < prefix);
        };
        let (head, target) = (head_of(suffix), Target { key: suffix, ..target });
        let before = self.groups.partition_point(|&(first, start)| match first.cmp(&head) {
            Ordering::Equal => first_from(self.entries(start).take(1), target).is_none(),
            order => order.is_lt(),
        });
        let Some(group) = before.checked_sub(1) else { return at(0) };
        let found = first_from(self.entries(self.groups.get(group)?.1), target);
        found
            .map(|(position, section)| (group * GROUP + position, section))
            .or_else(|| at(before * GROUP))
    }

    /// Where the block at `index` is.
    pub(in crate::table) fn section(&self, index: usize) -> Option<Section> {
        let (_, start) = self.groups.get(index / GROUP)?;
        self.entries(*start).nth(index % GROUP).map(|entry| entry.section)
    }

    /// The key of the pointer at `index`.
    pub(in crate::table) fn separator(&self, index: usize) -> Option<Vec<u8>> {
        let prefix = self.bytes.get(..self.groups.first()?.1)?;
        let mut key = prefix.to_vec();
        for entry in self.entries(self.groups.get(index / GROUP)?.1).take(index % GROUP + 1) {
            key.truncate(prefix.len() + entry.shared);
            key.extend_from_slice(entry.own);
        }
        (index < self.len).then_some(key)
    }

    /// How many pointers there are.
    pub(in crate::table) fn len(&self) -> usize {
        self.len
    }

    /// Bytes in memory.
    pub(in crate::table) fn byte_len(&self) -> usize {
        allocated(self.bytes.len()) + allocated(size_of_val(&*self.groups)) + size_of::<Self>()
    }

    /// The entries of the group that begins at `start`.
    fn entries(&self, start: usize) -> impl Iterator<Item = Entry<'_>> {
        let mut rest = self.bytes.get(start..).unwrap_or_default();
        let mut before = Section::default();
        let next = move || Entry::read(before, &mut rest).inspect(|entry| before = entry.section);
        std::iter::from_fn(next).take(GROUP)
    }
}

/// The first entry of a group that does not stand before `target`. No separator is put together.
fn first_from<'a>(
    entries: impl Iterator<Item = Entry<'a>>,
    target: Target<'_>,
) -> Option<(usize, Section)> {
    // The bytes that the key has in common with the last separator.
    let mut matched = 0;
    let mut is_before = |entry: &Entry<'_>| {
        if entry.shared > matched {
            return true;
        }
        let rest = target.key.get(entry.shared..).unwrap_or_default();
        let common = entry.own.iter().zip(rest).take_while(|(own, other)| own == other).count();
        matched = entry.shared + common;
        (entry.own.get(common), target.sequence) < (rest.get(common), entry.sequence)
    };
    entries
        .enumerate()
        .find(|(_, entry)| !is_before(entry))
        .map(|(position, entry)| (position, entry.section))
}

impl<'a> Entry<'a> {
    fn write(&self, before: Section, out: &mut Vec<u8>) {
        let gap = self.section.offset - before.offset - u64::from(before.len);
        let flags = u64::from(gap > 0) * HAS_GAP + u64::from(self.sequence > 0) * HAS_SEQUENCE;
        let longer = i64::from(self.section.len) - i64::from(before.len);
        write_varint(self.shared as u64, out);
        write_varint((self.own.len() as u64) << FLAG_BITS | flags, out);
        write_varint((longer << 1 ^ longer >> 63).cast_unsigned(), out);
        for number in [gap, self.sequence].into_iter().filter(|number| *number > 0) {
            write_varint(number, out);
        }
        out.extend_from_slice(self.own);
    }

    #[inline]
    fn read(before: Section, bytes: &mut &'a [u8]) -> Option<Self> {
        let shared = usize::try_from(read_varint(bytes)?).ok()?;
        let (tag, zigzag) = (read_varint(bytes)?, read_varint(bytes)?.cast_signed());
        let gap = if tag & HAS_GAP == 0 { 0 } else { read_varint(bytes)? };
        let sequence = if tag & HAS_SEQUENCE == 0 { 0 } else { read_varint(bytes)? };
        let own = bytes.split_off(..usize::try_from(tag >> FLAG_BITS).ok()?)?;
        let len = u32::try_from(i64::from(before.len) + (zigzag >> 1 ^ -(zigzag & 1))).ok()?;
        let section = Section { offset: before.offset + u64::from(before.len) + gap, len };
        Some(Self { shared, own, sequence, section })
    }
}

/// Unlike the varints of blocks, these have up to 64 bits.
fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    loop {
        let [low, ..] = number.to_le_bytes();
        number >>= 7;
        if number == 0 {
            return out.push(low);
        }
        out.push(low | 0x80);
    }
}

#[inline]
fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}

#[cfg(test)]
mod tests {
    use super::super::{IndexNode, encode_pointer};
    use super::*;
    use crate::table::block::BlockBuilder;
    use crate::table::{Block, EntryKind, EntryRef, SEQUENCE_MAX};
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;
    use std::cmp::Reverse;

    /// Many of these keys are equal, begin each other, or have the same head.
    fn position() -> impl Strategy<Value = (Vec<u8>, Reverse<u64>)> {
        let pieces = vec(select(vec![&b"\0"[..], b"a", b"\xff", &[b'a'; 70]]), 0..5);
        (pieces, select(vec![0, 1, 300, SEQUENCE_MAX]))
            .prop_map(|(pieces, sequence)| (pieces.concat(), Reverse(sequence)))
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(48),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_packed_partition_answers_as_a_decoded_one(
            prefix in select(vec![&b""[..], b"aa"]),
            blocks in btree_map(
                position(),
                (select(vec![0, 9, 1_u64 << 33]), 5..70_000_u32),
                1..90,
            ),
            probes in vec(position(), 40),
        ) {
            let (mut builder, mut part, mut end) = (BlockBuilder::default(), Vec::new(), 0);
            for ((key, Reverse(sequence)), &(gap, len)) in &blocks {
                let (key, sequence) = (&[prefix, key].concat(), *sequence);
                let value = &encode_pointer(Section { offset: end + gap, len });
                let entry = EntryRef { key, sequence, kind: EntryKind::Put, value };
                builder.push(&entry, builder.shape_with(&entry).unwrap());
                end += gap + u64::from(len);
            }
            builder.finish(&mut part);
            let packed = PackedPartition::new(&part, &(0..end)).unwrap();
            let node = IndexNode::new(Block::new(part.into()), &(0..end)).unwrap();
            for index in 0..=blocks.len() {
                assert_eq!(packed.section(index), node.section(index));
                assert_eq!(packed.separator(index), node.separator(index));
            }
            for (key, Reverse(sequence)) in probes.iter().chain(blocks.keys()) {
                for key in [key, &[prefix, key].concat()] {
                    let target = Target { key, sequence: *sequence };
                    assert_eq!(packed.search(target), node.search(target));
                }
            }
        }
    }
}
