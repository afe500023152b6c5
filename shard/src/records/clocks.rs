//! The file `clocks`: what a store of several remembers of the cluster's time.
//!
//! | bytes | what |
//! | --- | --- |
//! | 8, 4 | magic `PINICLOK`, version 1 |
//! | 8 | a time that the cluster has had: Unix time in ms, 0 for none |
//! | 8, 8 for each clock that is far off | its store, and the ms by which it is ahead (signed) |
//! | 4 | CRC-32 of everything before |
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use bytes::{Buf as _, BufMut as _};
use pinion_scheduler::cluster_time::ClockMemory;
use pinion_types::{ClusterTime, StoreId};

/// The file's name in the data directory.
pub(crate) const FILE: &str = "clocks";
const MAGIC: &[u8; 8] = b"PINICLOK";
const VERSION: u32 = 1;

pub(crate) fn encode(memory: &ClockMemory) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.put_u32_le(VERSION);
    bytes.put_u64_le(memory.floor.map_or(0, ClusterTime::ms));
    for (store, ahead_ms) in &memory.far_off {
        bytes.put_u64_le(store.0);
        bytes.put_i64_le(*ahead_ms);
    }
    bytes.put_u32_le(crc32fast::hash(&bytes));
    bytes
}

/// `None` if the file is damaged or of another version.
pub(crate) fn decode(bytes: &[u8]) -> Option<ClockMemory> {
    let (body, crc) = bytes.split_last_chunk()?;
    let mut rest = body.strip_prefix(MAGIC)?;
    if *crc != crc32fast::hash(body).to_le_bytes() || rest.try_get_u32_le().ok()? != VERSION {
        return None;
    }
    let floor = Some(rest.try_get_u64_le().ok()?).filter(|ms| *ms > 0).map(ClusterTime::from_ms);
    let mut memory = ClockMemory { floor, ..ClockMemory::default() };
    while !rest.is_empty() {
        memory.far_off.insert(StoreId(rest.try_get_u64_le().ok()?), rest.try_get_i64_le().ok()?);
    }
    Some(memory)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &[u8] = include_bytes!("../../testdata/clocks-1");

    #[test]
    fn the_first_format_is_read_and_written() {
        let memory = decode(FIXTURE).unwrap();
        assert_eq!(memory.floor, Some(ClusterTime::from_ms(1_800_000_000_000)));
        assert_eq!(memory.far_off.iter().collect::<Vec<_>>(), [(&StoreId(3), &-86_400_000)]);
        assert_eq!(encode(&memory), FIXTURE);
    }

    #[test]
    fn a_changed_or_cut_file_is_refused() {
        for offset in 0..FIXTURE.len() {
            let mut changed = FIXTURE.to_vec();
            *changed.get_mut(offset).unwrap() ^= 1;
            assert_eq!(decode(&changed), None, "byte {offset}");
            assert_eq!(decode(FIXTURE.split_at(offset).0), None, "{offset} bytes");
        }
    }
}
