//! The file `scrub`: where the scrub is, and how its last pass ended.
//!
//! | bytes | what |
//! | --- | --- |
//! | 8, 4 | magic `PINISCRB`, version 1 |
//! | 8, 8 | when the newest pass began, and when a pass last ended: Unix time in ms, 0 for never |
//! | 8 | damaged tables of the pass that last ended |
//! | 8, 8 | from here on only during a pass: its bytes read, and its damaged tables |
//! | 8, 8, 8, 8 | the visit: region, version of its epoch, next and end of its tables' numbers |
//! | the rest | the stored key before which all regions are checked |
//! | 4 | CRC-32 of everything before |
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use bytes::{Buf as _, BufMut as _};
use pinion_types::RegionId;
use std::ops::Range;

const MAGIC: &[u8; 8] = b"PINISCRB";
const VERSION: u32 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScrubRecord {
    pub(crate) began_ms: u64,
    pub(crate) ended_ms: u64,
    pub(crate) damaged_tables: u64,
    pub(crate) pass: Option<Pass>,
}

/// A pass that is under way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pass {
    pub(crate) read_bytes: u64,
    pub(crate) damaged_tables: u64,
    pub(crate) visit: Visit,
    pub(crate) key: Vec<u8>,
}

/// The tables that are left of one region. A split or a merge changes `version`, and voids it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Visit {
    pub(crate) region: RegionId,
    pub(crate) version: u64,
    pub(crate) files: Range<u64>,
}

impl ScrubRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(VERSION);
        let mut put = |numbers: &[u64]| numbers.iter().for_each(|it| bytes.put_u64_le(*it));
        put(&[self.began_ms, self.ended_ms, self.damaged_tables]);
        if let Some(Pass { read_bytes, damaged_tables, visit, key }) = &self.pass {
            put(&[*read_bytes, *damaged_tables]);
            put(&[visit.region.0, visit.version, visit.files.start, visit.files.end]);
            bytes.extend(key);
        }
        bytes.put_u32_le(crc32fast::hash(&bytes));
        bytes
    }

    /// `None` if the file is damaged or of another version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk()?;
        let mut rest = body.strip_prefix(MAGIC)?;
        if *crc != crc32fast::hash(body).to_le_bytes() || rest.try_get_u32_le().ok()? != VERSION {
            return None;
        }
        let mut next = || rest.try_get_u64_le().ok();
        let mut record =
            Self { began_ms: next()?, ended_ms: next()?, damaged_tables: next()?, pass: None };
        let Some(read_bytes) = next() else { return rest.is_empty().then_some(record) };
        let damaged_tables = next()?;
        let visit = Visit { region: RegionId(next()?), version: next()?, files: next()?..next()? };
        record.pass = Some(Pass { read_bytes, damaged_tables, visit, key: rest.to_vec() });
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of version 1. It is never written anew.
    const FIXTURE: &[u8] = include_bytes!("../../testdata/scrub-1");

    #[test]
    fn a_file_of_version_1_is_read() {
        let visit = Visit { region: RegionId(6), version: 7, files: 8..9 };
        let pass = Some(Pass { read_bytes: 4, damaged_tables: 5, visit, key: b"rkey".to_vec() });
        let record = ScrubRecord { began_ms: 2, ended_ms: 1, damaged_tables: 3, pass };
        assert_eq!(ScrubRecord::decode(FIXTURE), Some(record));
    }

    #[test]
    fn every_change_is_refused_and_under_a_new_checksum_reads_back_or_is_refused() {
        for (offset, flip) in
            (0..FIXTURE.len()).flat_map(|at| (0..8).map(move |bit| (at, 1 << bit)))
        {
            let mut changed = FIXTURE.to_vec();
            *changed.get_mut(offset).unwrap() ^= flip;
            assert_eq!(ScrubRecord::decode(&changed), None, "byte {offset}");
            changed.truncate(offset + 1);
            changed.put_u32_le(crc32fast::hash(&changed));
            assert!(ScrubRecord::decode(&changed).is_none_or(|read| read.encode() == changed));
        }
    }
}
