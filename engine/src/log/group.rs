//! The bytes of a group, from its first record to the end of its write.
//!
//! A group refers to the large payloads of its entries, which the log's cache holds in any case
//! until they are durable. They are copied only into the buffer of a write. So a burst of large
//! entries takes its own size in memory, and not a multiple of it.

use super::format::{GROUP_HEADER, GroupHeader, Record};
use bytes::Bytes;

/// A shorter payload is copied, which costs less than to keep track of it.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// The encoded records of a group, behind space for its header.
pub(super) struct GroupBytes {
    /// All but the shared payloads.
    own: Vec<u8>,
    /// The shared payloads, each with the offset in `own` at which it stands.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
}

impl GroupBytes {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        let mut own = Vec::with_capacity(capacity);
        own.resize(GROUP_HEADER, 0);
        Self { own, shared: Vec::new(), shared_bytes: 0 }
    }

    /// Bytes of the group, with its header and without its padding.
    pub(super) fn len(&self) -> usize {
        self.own.len() + self.shared_bytes
    }

    /// The same without the shared payloads.
    pub(super) fn own_len(&self) -> usize {
        self.own.len()
    }

    /// Bytes of memory that only the group holds.
    pub(super) fn memory_bytes(&self) -> usize {
        self.own.capacity()
    }

    pub(super) fn push(&mut self, record: &Record<'_>, sequence: u64) {
        match *record {
            Record::Entry { payload, .. } if payload.len() >= SHARED_BYTES_MIN => {
                record.encode_without_entry_payload(sequence, &mut self.own);
                self.shared.push((self.own.len(), payload.clone()));
                self.shared_bytes += payload.len();
            }
            _ => record.encode(sequence, &mut self.own),
        }
    }

    /// Fills in the header, after the last record.
    pub(super) fn seal(&mut self, header: &GroupHeader) {
        let encoded = header.to_bytes(self.parts_from(GROUP_HEADER));
        self.own[..GROUP_HEADER].copy_from_slice(&encoded);
    }

    /// Fills `buffer` with the bytes from `offset` on, and with zeros beyond the group's end.
    pub(super) fn copy_to(&self, offset: usize, mut buffer: &mut [u8]) {
        for part in self.parts_from(offset) {
            let (filled, rest) = buffer.split_at_mut(part.len().min(buffer.len()));
            filled.copy_from_slice(&part[..filled.len()]);
            buffer = rest;
        }
        buffer.fill(0);
    }

    /// The group's bytes in order, without the first `skipped`. A part may be empty.
    fn parts_from(&self, mut skipped: usize) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        let pairs = self.shared.iter().flat_map(move |(end, payload)| {
            [&self.own[std::mem::replace(&mut start, *end)..*end], &**payload]
        });
        let last_start = self.shared.last().map_or(0, |(end, _)| *end);
        pairs.chain([&self.own[last_start..]]).map(move |part| {
            let cut = skipped.min(part.len());
            skipped -= cut;
            &part[cut..]
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::format::seal;
    use pinion_types::{LogIndex, RegionId, Term};

    #[test]
    fn any_piece_has_the_bytes_of_a_group_that_copies_its_payloads() {
        let (mut group, mut copied) = (GroupBytes::with_capacity(0), vec![0; GROUP_HEADER]);
        let lengths = [SHARED_BYTES_MIN, 3 * SHARED_BYTES_MIN + 1, 100, 0, SHARED_BYTES_MIN];
        for (number, len) in (1..).zip(lengths) {
            let payload: Bytes = (0..=250).cycle().take(len).collect();
            let (stream, index, term) = (RegionId(1), LogIndex(number), Term(1));
            let record = Record::Entry { stream, index, term, kind: 0, payload: &payload };
            group.push(&record, number);
            record.encode(number, &mut copied);
        }
        assert_eq!(group.len(), copied.len());
        assert!(group.memory_bytes() < SHARED_BYTES_MIN);

        group.seal(&seal(&mut copied, 5));
        for piece_bytes in [7, 4096, 1 << 20] {
            let mut written = vec![0xff; copied.len().next_multiple_of(piece_bytes)];
            for (number, piece) in written.chunks_mut(piece_bytes).enumerate() {
                group.copy_to(number * piece_bytes, piece);
            }
            let (bytes, padding) = written.split_at(copied.len());
            assert!(bytes == copied && padding.iter().all(|byte| *byte == 0), "{piece_bytes}");
        }
    }
}
