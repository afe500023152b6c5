//! The bytes of a file of the archive, `<number, 16 hex digits>.arc`. Integers are little-endian.
//!
//! A file is a header, a directory, and the runs in the directory's order. Each of these parts
//! begins with a magic (4) and the crc32 of its body (4):
//!
//! | part | magic | body |
//! | --- | --- | --- |
//! | header | `PNAR` | version 4, 1 or 2; number of runs 4 |
//! | directory | `PNAD` | a row for each run |
//! | run | `PNAE` | stream 8, first index 8; for each entry: length 4, crc 4, kind 1, payload |
//!
//! A row has the stream 8, the generation 8 and the sequence 8 of its adopt record, the first index
//! 8, the term 8, the term of the entry before 8 (0 if unknown), the entries 4, and the run's
//! bytes 4. An entry's crc is the one that it has in a segment.
//!
//! Version 2 keeps damage small. Its directory begins with a random salt 4. Each entry begins with
//! a tag 4, its number within the run xor the salt, by which a reader finds the next entry behind a
//! bad block. The file ends with copies of the directory and the header, in blocks of their own.

use crate::log::LogEntry;
use crate::log::format::{BLOCK, entry_crc};
use crate::log::repair::{damaged_bytes, is_credible};
use bytes::{Buf, BufMut, Bytes};
use pinion_types::{LogIndex, RegionId, Term};
use std::ops::Range;

pub(super) const VERSION: u32 = 2;
pub(super) const HEADER_BYTES: usize = SEAL_BYTES + 8;
pub(super) const RUN_HEADER_BYTES: usize = SEAL_BYTES + 16;
const ENTRY_HEADER_BYTES: usize = 9;
const SEAL_BYTES: usize = 8;
const ROW_BYTES: usize = 56;
const HEADER_MAGIC: [u8; 4] = *b"PNAR";
const DIRECTORY_MAGIC: [u8; 4] = *b"PNAD";
pub(super) const RUN_MAGIC: [u8; 4] = *b"PNAE";

/// A run as the directory lists it: consecutive entries of one stream and one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DirectoryRow {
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

/// The version of a file, and what follows from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FileLayout {
    /// Version 1 has none.
    pub(super) salt: Option<u32>,
}

impl FileLayout {
    /// Bytes of the salt, and of each tag.
    pub(super) fn tag_bytes(self) -> usize {
        self.salt.map_or(0, |salt| size_of_val(&salt))
    }

    pub(super) fn entry_header_bytes(self) -> usize {
        self.tag_bytes() + ENTRY_HEADER_BYTES
    }

    /// Where the first of so many runs begins.
    pub(super) fn runs_offset(self, rows: usize) -> usize {
        HEADER_BYTES + SEAL_BYTES + self.tag_bytes() + rows * ROW_BYTES
    }

    pub(super) fn file_bytes(self, rows: usize, runs_bytes: usize) -> usize {
        let front = self.runs_offset(rows);
        let copy = self.salt.map_or(0, |_| front.next_multiple_of(BLOCK));
        (front + runs_bytes).next_multiple_of(BLOCK) + copy
    }

    /// Writes an entry of a run at the start of `to`. Returns its crc.
    pub(super) fn encode_entry(
        self,
        mut to: &mut [u8],
        row: &DirectoryRow,
        index: LogIndex,
        kind: u8,
        payload: &[u8],
    ) -> u32 {
        if let Some(salt) = self.salt {
            to.put_u32_le(salt ^ u32::try_from(index.0 - row.first.0).expect("a run is short"));
        }
        let crc = entry_crc(row.stream, index, row.term, kind, payload);
        to.put_u32_le(u32::try_from(payload.len()).expect("a record fits into a segment"));
        to.put_u32_le(crc);
        to.put_u8(kind);
        to.put_slice(payload);
        crc
    }

    /// Takes an entry from the front of `body`, with the crc that it claims.
    fn decode_entry(self, body: &mut Bytes, index: u64, term: Term) -> Option<(LogEntry, u32)> {
        if self.salt.is_some() {
            body.try_get_u32_le().ok()?;
        }
        let len = body.try_get_u32_le().ok()? as usize;
        let (crc, kind) = (body.try_get_u32_le().ok()?, body.try_get_u8().ok()?);
        let payload = (len <= body.len()).then(|| body.split_to(len))?;
        Some((LogEntry { index: LogIndex(index), term, kind, payload }, crc))
    }

    /// Completes a file whose entries are in their locations.
    pub(super) fn finish(self, file: &mut [u8], rows: &[DirectoryRow]) {
        let (front, mut rest) = file.split_at_mut(self.runs_offset(rows.len()));
        let (header, directory) = front.split_at_mut(HEADER_BYTES);
        seal(header, HEADER_MAGIC, |mut body| {
            body.put_u32_le(self.salt.map_or(1, |_| VERSION));
            body.put_u32_le(u32::try_from(rows.len()).expect("a file has few runs"));
        });
        seal(directory, DIRECTORY_MAGIC, |mut body| {
            if let Some(salt) = self.salt {
                body.put_u32_le(salt);
            }
            for DirectoryRow { stream, adoption, first, term, term_before, count, len } in rows {
                for field in [stream.0, adoption.0, adoption.1, first.0, term.0, term_before.0] {
                    body.put_u64_le(field);
                }
                body.put_u32_le(*count);
                body.put_u32_le(*len);
            }
        });
        for row in rows {
            let run = rest.split_off_mut(..row.len as usize).expect("the file has room for it");
            seal(run, RUN_MAGIC, |mut body| {
                body.put_u64_le(row.stream.0);
                body.put_u64_le(row.first.0);
            });
        }
        if self.salt.is_some() {
            let at = rest.len() - directory.len() - header.len();
            let mut copy = &mut rest[at..];
            copy.put_slice(directory);
            copy.put_slice(header);
        }
    }

    /// The whole entries of a damaged run. In version 1, a damaged length hides all that follow.
    fn salvage(
        self,
        part: &[u8],
        stream: RegionId,
        indexes: Range<u64>,
        term: Term,
    ) -> Vec<LogEntry> {
        let mut body = Bytes::copy_from_slice(part.get(RUN_HEADER_BYTES..).unwrap_or_default());
        let Some(salt) = self.salt else {
            let entries = indexes.map_while(|index| self.decode_entry(&mut body, index, term));
            return entries.filter_map(|entry| checked(stream, entry)).collect();
        };
        let (mut entries, mut next) = (Vec::new(), indexes.start);
        while let Some(tag) = body.first_chunk() {
            let index = indexes.start.saturating_add((u32::from_le_bytes(*tag) ^ salt).into());
            if (next..indexes.end).contains(&index)
                && let Some(entry) = self.decode_entry(&mut body.clone(), index, term)
                && let Some(entry) = checked(stream, entry)
            {
                body.advance(self.entry_header_bytes() + entry.payload.len());
                entries.push(entry);
                next = index + 1;
            } else {
                body.advance(1);
            }
        }
        entries
    }
}

fn checked(stream: RegionId, (entry, crc): (LogEntry, u32)) -> Option<LogEntry> {
    (crc == entry_crc(stream, entry.index, entry.term, entry.kind, &entry.payload)).then_some(entry)
}

/// Bytes of the directory of a file with this header.
pub(super) fn directory_bytes(version: u32, rows: usize) -> usize {
    FileLayout { salt: (version > 1).then_some(0) }.runs_offset(rows) - HEADER_BYTES
}

fn seal(part: &mut [u8], magic: [u8; 4], fill: impl FnOnce(&mut [u8])) {
    let (mut seal, body) = part.split_at_mut(SEAL_BYTES);
    fill(body);
    seal.put_slice(&magic);
    seal.put_u32_le(crc32fast::hash(body));
}

/// Decodes the parts of a file. The default one uses only what matches its checksum.
#[derive(Default)]
pub(super) struct Decoder {
    /// Whether a part was damaged, corrected or not.
    pub(super) has_met_damage: bool,
    may_guess: bool,
}

impl Decoder {
    /// A decoder for a salvage. It corrects one damaged byte in each part, unless that is in a long
    /// entry. Larger damage can look the same.
    pub(super) fn guessing() -> Self {
        Self { has_met_damage: false, may_guess: true }
    }

    /// The version, and the number of runs.
    pub(super) fn header(&mut self, part: &[u8]) -> Option<(u32, usize)> {
        self.open(part, HEADER_MAGIC, |mut body, _| {
            Some((body.try_get_u32_le().ok()?, body.try_get_u32_le().ok()? as usize))
        })
    }

    pub(super) fn directory(
        &mut self,
        part: &[u8],
        version: u32,
    ) -> Option<(FileLayout, Vec<DirectoryRow>)> {
        let row = |mut row: &[u8], layout: FileLayout| {
            let row = DirectoryRow {
                stream: RegionId(row.get_u64_le()),
                adoption: (row.get_u64_le(), row.get_u64_le()),
                first: LogIndex(row.get_u64_le()),
                term: Term(row.get_u64_le()),
                term_before: Term(row.get_u64_le()),
                count: row.get_u32_le(),
                len: row.get_u32_le(),
            };
            let least = RUN_HEADER_BYTES + row.count as usize * layout.entry_header_bytes();
            row.first.0.checked_add(row.count.into())?;
            (row.count > 0 && row.len as usize >= least).then_some(row)
        };
        self.open(part, DIRECTORY_MAGIC, |mut body, _| {
            let salt = (version > 1).then(|| body.try_get_u32_le()).transpose().ok()?;
            let rows =
                body.as_chunks::<ROW_BYTES>().0.iter().map(|bytes| row(bytes, FileLayout { salt }));
            Some((FileLayout { salt }, rows.collect::<Option<_>>()?))
        })
    }

    /// The entries of a run, without the damaged ones.
    pub(super) fn run(
        &mut self,
        part: &[u8],
        layout: FileLayout,
        stream: RegionId,
        indexes: Range<u64>,
        term: Term,
    ) -> Vec<LogEntry> {
        let all = self.open(part, RUN_MAGIC, |mut body, corrected| {
            let named = (body.try_get_u64_le().ok()?, body.try_get_u64_le().ok()?);
            let entry = |index| {
                let start = part.len() - body.len();
                let entry = layout.decode_entry(&mut body, index, term)?;
                let Some((at, change)) = corrected else { return Some(entry.0) };
                // In a long run, some byte may explain larger damage by chance.
                let is_hit = (start..part.len() - body.len()).contains(&at);
                let is_doubtful = is_hit && !is_credible(entry.0.payload.len(), change);
                checked(stream, entry).filter(|_| !is_doubtful)
            };
            let entries: Option<_> = indexes.clone().map(entry).collect();
            entries.filter(|_| named == (stream.0, indexes.start) && body.is_empty())
        });
        self.has_met_damage |= all.is_none();
        all.unwrap_or_else(|| layout.salvage(part, stream, indexes, term))
    }

    /// `decode` gets the body, and the position and the change of a byte that was corrected.
    fn open<T>(
        &mut self,
        part: &[u8],
        magic: [u8; 4],
        decode: impl Fn(Bytes, Option<(usize, u8)>) -> Option<T>,
    ) -> Option<T> {
        let (seal, body) = part.split_at_checked(SEAL_BYTES)?;
        let is_whole = seal.ends_with(&crc32fast::hash(body).to_le_bytes());
        self.has_met_damage |= !is_whole || !seal.starts_with(&magic);
        if is_whole {
            return decode(Bytes::copy_from_slice(body), None);
        }
        if !self.may_guess {
            return None;
        }
        // The checksum does not cover the magic.
        let suspects = damaged_bytes(part, magic).into_iter().filter(|(at, _)| *at >= magic.len());
        let mut repaired = suspects.filter_map(|(at, was)| {
            let mut part = part.to_vec();
            let change = std::mem::replace(part.get_mut(at)?, was) ^ was;
            decode(Bytes::from(part).split_off(SEAL_BYTES), Some((at, change)))
        });
        repaired.next().filter(|_| repaired.next().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of version 1 with one run.
    const FIXTURE: &[u8] = include_bytes!("testdata/version-1.arc");
    const PAYLOADS: [&[u8]; 2] = [b"first", b""];
    const ROW: DirectoryRow = DirectoryRow {
        stream: RegionId(9),
        adoption: (2, 3),
        first: LogIndex(6),
        term: Term(7),
        term_before: Term(5),
        count: 2,
        len: 47,
    };

    const SALTED: FileLayout = FileLayout { salt: Some(0x5a17_5a17) };

    fn decode(file: &[u8]) -> Option<(Vec<DirectoryRow>, Vec<LogEntry>)> {
        let mut decoder = Decoder::guessing();
        let (version, rows) = decoder.header(file.get(..HEADER_BYTES)?)?;
        let offset = HEADER_BYTES + directory_bytes(version, rows);
        let (layout, rows) = decoder.directory(file.get(HEADER_BYTES..offset)?, version)?;
        let run = file[offset..].get(..rows[0].len as usize)?;
        let entries = decoder.run(run, layout, ROW.stream, 6..8, ROW.term);
        (entries.len() == 2).then_some((rows, entries))
    }

    fn encode(layout: FileLayout, row: DirectoryRow, entries: &[LogEntry], len: usize) -> Vec<u8> {
        let (mut file, mut at) = (vec![0; len], layout.runs_offset(1) + RUN_HEADER_BYTES);
        for LogEntry { index, kind, payload, .. } in entries {
            layout.encode_entry(&mut file[at..], &row, *index, *kind, payload);
            at += layout.entry_header_bytes() + payload.len();
        }
        layout.finish(&mut file, &[row]);
        file
    }

    #[test]
    fn the_fixtures_are_read_and_written_to_the_byte() {
        let second = &include_bytes!("testdata/version-2.arc")[..];
        for (fixture, layout, row) in [
            (FIXTURE, FileLayout::default(), ROW),
            (second, SALTED, DirectoryRow { len: 55, ..ROW }),
        ] {
            let (rows, entries) = decode(fixture).unwrap();
            assert_eq!(rows, [row]);
            assert!(entries.iter().map(|entry| &entry.payload[..]).eq(PAYLOADS));
            assert_eq!(encode(layout, row, &entries, fixture.len()), fixture);
        }
    }

    #[test]
    fn damage_costs_only_the_entries_that_it_touches() {
        let entry = |index: u8| {
            let payload = vec![index; 37].into();
            LogEntry { index: LogIndex(index.into()), term: ROW.term, kind: 0, payload }
        };
        let entries: Vec<_> = (6..26).map(entry).collect();
        let file =
            encode(SALTED, DirectoryRow { count: 20, len: 1024, ..ROW }, &entries, 2 * BLOCK);
        let whole = &file[SALTED.runs_offset(1)..][..1024];
        for at in 0..whole.len() {
            let mut run = whole.to_vec();
            for from in [at, at * 7 % 1024] {
                run[from..(from + 70).min(1024)].fill([0, 0xff][at % 2]);
            }
            let chunks = run[RUN_HEADER_BYTES..].chunks(50);
            let mut pairs = chunks.zip(whole[RUN_HEADER_BYTES..].chunks(50));
            let mut left = entries.clone();
            left.retain(|_| pairs.next().is_some_and(|(now, before)| now == before));
            let read = |run| Decoder::default().run(run, SALTED, ROW.stream, 6..26, ROW.term);
            assert_eq!(read(&run), left, "byte {at}");
            assert_eq!(read(&whole[..at]), entries[..at.saturating_sub(RUN_HEADER_BYTES) / 50]);
        }
    }

    #[test]
    fn damage_in_a_long_entry_is_not_taken_for_one_wrong_byte() {
        let entries = [(6, 20_000), (7, 10)].map(|(index, len)| LogEntry {
            index: LogIndex(index),
            term: ROW.term,
            kind: 0,
            payload: vec![b'v'; len].into(),
        });
        let len = RUN_HEADER_BYTES + 2 * SALTED.entry_header_bytes() + 20_010;
        let row = DirectoryRow { len: len.try_into().unwrap(), ..ROW };
        let file = encode(SALTED, row, &entries, 8 * BLOCK);
        let read = |mut decoder: Decoder, damage: &[u8]| {
            let mut run = file[SALTED.runs_offset(1)..][..len].to_vec();
            run[200..].iter_mut().zip(damage).for_each(|(byte, change)| *byte ^= change);
            decoder.run(&run, SALTED, ROW.stream, 6..8, ROW.term)
        };
        assert_eq!(read(Decoder::default(), &[0x10]), entries[1..], "a start guesses nothing");
        assert_eq!(read(Decoder::guessing(), &[0x10]), entries);
        assert_eq!(read(Decoder::guessing(), &crate::log::repair::DISGUISED), entries[1..]);
    }

    #[test]
    fn a_salvage_corrects_one_damaged_byte_and_more_never_give_other_entries() {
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
