//! The bytes of a file of the archive, `<number, 16 hex digits>.arc`. Integers are little-endian.
//!
//! A file is a header, a directory, and the runs in the directory's order. Each of these parts
//! begins with a magic (4) and the crc32 of its body (4):
//!
//! | part | magic | body |
//! | --- | --- | --- |
//! | header | `PNAR` | version 4, which is 1; number of runs 4 |
//! | directory | `PNAD` | a row for each run |
//! | run | `PNAE` | stream 8, first index 8; for each entry: length 4, crc 4, kind 1, payload |
//!
//! A row has the stream 8, the generation 8 and the sequence 8 of its adopt record, the first index
//! 8, the term 8, the term of the entry before 8 (0 if unknown), the entries 4, and the run's
//! bytes 4. An entry's crc is the one that it has in a segment.

use crate::log::LogEntry;
use crate::log::format::entry_crc;
use crate::log::mend::damaged_bytes;
use bytes::{Buf, BufMut, Bytes};
use pinion_types::{LogIndex, RegionId, Term};

pub(super) const VERSION: u32 = 1;
pub(super) const HEADER_BYTES: usize = SEAL_BYTES + 8;
pub(super) const RUN_HEADER_BYTES: usize = SEAL_BYTES + 16;
pub(super) const ENTRY_HEADER_BYTES: usize = 9;
const SEAL_BYTES: usize = 8;
const ROW_BYTES: usize = 56;
const HEADER_MAGIC: [u8; 4] = *b"PNAR";
const DIRECTORY_MAGIC: [u8; 4] = *b"PNAD";
const RUN_MAGIC: [u8; 4] = *b"PNAE";

/// A run as the directory lists it: consecutive entries of one stream and one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) stream: RegionId,
    /// The run is void if the stream was adopted again.
    pub(super) adoption: (u64, u64),
    pub(super) first: LogIndex,
    pub(super) term: Term,
    pub(super) term_before: Term,
    pub(super) count: u32,
    pub(super) len: u32,
}

pub(super) fn file_name(number: u64) -> String {
    format!("{number:016x}.arc")
}

pub(super) fn file_number(name: &str) -> Option<u64> {
    let number = u64::from_str_radix(name.strip_suffix(".arc")?, 16).ok()?;
    (file_name(number) == name).then_some(number)
}

/// Where the first of so many runs begins.
pub(super) fn runs_offset(rows: usize) -> usize {
    HEADER_BYTES + SEAL_BYTES + rows * ROW_BYTES
}

/// Writes an entry at the start of `to`.
pub(super) fn encode_entry(mut to: &mut [u8], crc: u32, kind: u8, payload: &[u8]) {
    to.put_u32_le(u32::try_from(payload.len()).expect("a record fits into a segment"));
    to.put_u32_le(crc);
    to.put_u8(kind);
    to.put_slice(payload);
}

/// Completes a file whose entries are in their places.
pub(super) fn finish(file: &mut [u8], rows: &[Row]) {
    let (front, mut runs) = file.split_at_mut(runs_offset(rows.len()));
    let (header, directory) = front.split_at_mut(HEADER_BYTES);
    seal(header, HEADER_MAGIC, |mut body| {
        body.put_u32_le(VERSION);
        body.put_u32_le(u32::try_from(rows.len()).expect("a file has few runs"));
    });
    seal(directory, DIRECTORY_MAGIC, |mut body| {
        for Row { stream, adoption, first, term, term_before, count, len } in rows {
            for field in [stream.0, adoption.0, adoption.1, first.0, term.0, term_before.0] {
                body.put_u64_le(field);
            }
            body.put_u32_le(*count);
            body.put_u32_le(*len);
        }
    });
    for row in rows {
        let run = runs.split_off_mut(..row.len as usize).expect("the file has room for its runs");
        seal(run, RUN_MAGIC, |mut body| {
            body.put_u64_le(row.stream.0);
            body.put_u64_le(row.first.0);
        });
    }
}

fn seal(part: &mut [u8], magic: [u8; 4], fill: impl FnOnce(&mut [u8])) {
    let (mut seal, body) = part.split_at_mut(SEAL_BYTES);
    fill(body);
    seal.put_slice(&magic);
    seal.put_u32_le(crc32fast::hash(body));
}

/// Decodes the parts of a file. Each method returns `None` if its part is damaged beyond one byte.
#[derive(Default)]
pub(super) struct Decoder {
    /// Whether a damaged byte was corrected.
    pub(super) has_mended: bool,
}

impl Decoder {
    /// The version, and the number of runs.
    pub(super) fn header(&mut self, part: &[u8]) -> Option<(u32, usize)> {
        self.open(part, HEADER_MAGIC, |mut body, _| {
            Some((body.try_get_u32_le().ok()?, body.try_get_u32_le().ok()? as usize))
        })
    }

    pub(super) fn directory(&mut self, part: &[u8]) -> Option<Vec<Row>> {
        let row = |mut row: &[u8]| {
            let row = Row {
                stream: RegionId(row.get_u64_le()),
                adoption: (row.get_u64_le(), row.get_u64_le()),
                first: LogIndex(row.get_u64_le()),
                term: Term(row.get_u64_le()),
                term_before: Term(row.get_u64_le()),
                count: row.get_u32_le(),
                len: row.get_u32_le(),
            };
            let least = RUN_HEADER_BYTES + row.count as usize * ENTRY_HEADER_BYTES;
            row.first.0.checked_add(row.count.into())?;
            (row.count > 0 && row.len as usize >= least).then_some(row)
        };
        self.open(part, DIRECTORY_MAGIC, |body, _| body.chunks_exact(ROW_BYTES).map(row).collect())
    }

    pub(super) fn run(
        &mut self,
        part: &[u8],
        stream: RegionId,
        indexes: std::ops::Range<u64>,
        term: Term,
    ) -> Option<Vec<LogEntry>> {
        self.open(part, RUN_MAGIC, |mut body, is_mended| {
            let named = (body.try_get_u64_le().ok()?, body.try_get_u64_le().ok()?);
            let entry = |index| {
                let len = body.try_get_u32_le().ok()? as usize;
                let (crc, kind) = (body.try_get_u32_le().ok()?, body.try_get_u8().ok()?);
                let payload = (len <= body.len()).then(|| body.split_to(len))?;
                // In a long run, some byte may explain larger damage by chance.
                let is_whole = !is_mended || crc == entry_crc(stream, index, term, kind, &payload);
                is_whole.then_some(LogEntry { index, term, kind, payload })
            };
            let entries: Option<_> = indexes.clone().map(LogIndex).map(entry).collect();
            entries.filter(|_| named == (stream.0, indexes.start) && body.is_empty())
        })
    }

    fn open<T>(
        &mut self,
        part: &[u8],
        magic: [u8; 4],
        decode: impl Fn(Bytes, bool) -> Option<T>,
    ) -> Option<T> {
        let (seal, body) = part.split_at_checked(SEAL_BYTES)?;
        let is_whole = seal.ends_with(&crc32fast::hash(body).to_le_bytes());
        self.has_mended |= !is_whole || !seal.starts_with(&magic);
        if is_whole {
            return decode(Bytes::copy_from_slice(body), false);
        }
        // The checksum does not cover the magic.
        let suspects = damaged_bytes(part, magic).into_iter().filter(|(at, _)| *at >= magic.len());
        let mut mended = suspects.filter_map(|(at, was)| {
            let mut part = part.to_vec();
            *part.get_mut(at)? = was;
            decode(Bytes::from(part).split_off(SEAL_BYTES), true)
        });
        mended.next().filter(|_| mended.next().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of version 1 with one run.
    const FIXTURE: &[u8] = include_bytes!("testdata/version-1.arc");
    const PAYLOADS: [&[u8]; 2] = [b"first", b""];
    const ROW: Row = Row {
        stream: RegionId(9),
        adoption: (2, 3),
        first: LogIndex(6),
        term: Term(7),
        term_before: Term(5),
        count: 2,
        len: 47,
    };

    fn decode(file: &[u8]) -> Option<(Vec<Row>, Vec<LogEntry>)> {
        let mut decoder = Decoder::default();
        let offset = runs_offset(decoder.header(file.get(..HEADER_BYTES)?)?.1);
        let rows = decoder.directory(file.get(HEADER_BYTES..offset)?)?;
        Some((rows, decoder.run(&file[offset..], ROW.stream, 6..8, ROW.term)?))
    }

    #[test]
    fn the_fixture_is_read_and_written_to_the_byte() {
        let (rows, entries) = decode(FIXTURE).unwrap();
        assert_eq!(rows, [ROW]);
        assert!(entries.iter().map(|entry| &entry.payload[..]).eq(PAYLOADS));
        let (mut file, mut at) = (vec![0; FIXTURE.len()], runs_offset(1) + RUN_HEADER_BYTES);
        for LogEntry { index, term, kind, payload } in entries {
            let crc = entry_crc(ROW.stream, index, term, kind, &payload);
            encode_entry(&mut file[at..], crc, kind, &payload);
            at += ENTRY_HEADER_BYTES + payload.len();
        }
        finish(&mut file, &rows);
        assert_eq!(file, FIXTURE);
    }

    #[test]
    fn one_damaged_byte_is_corrected_and_more_never_give_other_entries() {
        let whole = decode(FIXTURE);
        for at in 0..FIXTURE.len() {
            assert_eq!(decode(&FIXTURE[..at]), None);
            let mut file = FIXTURE.to_vec();
            file[at] ^= 0x5a;
            assert_eq!(decode(&file), whole, "byte {at}");
            for more in 1..8 {
                file[(at + more * more) % FIXTURE.len()] ^= 0xff;
                assert!(decode(&file).is_none_or(|read| Some(read) == whole), "byte {at}");
            }
        }
    }
}
