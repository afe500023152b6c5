//! Whether the values that newer ones have replaced are worth a compaction.
//!
//! A writer that replaces values by ones of the same size fills level 0, and so brings the
//! compaction that frees the old ones. An earlier one would only write more. So on a core with
//! writes, a family is compacted only if its data has shrunk.

use super::sample::WasteSample;
use crate::tree::Levels;

/// Bytes that such a compaction frees at least. Smaller families are not sampled for it.
pub(super) const FREED_BYTES_MIN: u64 = 32 << 10;
/// Data has shrunk if it is smaller than its largest sorted run by one part in so many.
const SHRUNK_SHARE: u64 = 4;
/// A core at rest frees one part in so many of a family. Too small: more space stays taken. Too
/// large: more bytes are written for each one that is freed.
const RESTING_SHARE: u64 = 6;
/// The usual sample may err by one part in so many of its bytes.
const ERROR_SHARE: u64 = 10;

/// What a compaction would leave of a family that has replaced values.
#[derive(Clone, Copy)]
pub(crate) struct Replaced {
    /// Bytes of the tables afterwards. Those of a flush count, whatever their family.
    pub(crate) left_bytes: u64,
    /// Whether the memtables are flushed first.
    pub(crate) needs_flush: bool,
    bytes: u64,
    largest_run_bytes: u64,
}

impl Replaced {
    /// `None` if the sample has no replaced value. A flush would add `flush_bytes` of tables.
    pub(super) fn of(
        sample: &WasteSample,
        levels: &Levels,
        flush_bytes: u64,
        watermark: u64,
    ) -> Option<Self> {
        sample.fates.iter().find(|fate| fate.is_replaced)?;
        let without_flush = sample.bytes - sample.bytes_of(|fate| fate.is_replaced_in_tables);
        let with_flush = sample.live_bytes(watermark) + flush_bytes;
        let newest = levels.level(0).iter().map(|table| table.bytes);
        let runs = newest.chain((1..levels.iter().count()).map(|level| levels.bytes(level)));
        Some(Self {
            left_bytes: with_flush.min(without_flush),
            needs_flush: with_flush < without_flush,
            bytes: sample.bytes,
            largest_run_bytes: runs.max().unwrap_or(0),
        })
    }

    /// Whether the compaction frees enough.
    pub(crate) fn pays(self, is_resting: bool) -> bool {
        self.left_bytes < self.limit(is_resting)
    }

    /// Whether a larger sample may find that it does.
    pub(crate) fn may_pay(self, is_resting: bool) -> bool {
        self.left_bytes < self.bytes
            && self.left_bytes < self.limit(is_resting) + self.bytes / ERROR_SHARE
            && self.bytes > FREED_BYTES_MIN
    }

    /// Whether a larger sample may decide otherwise.
    pub(super) fn is_in_doubt(self, is_resting: bool) -> bool {
        self.may_pay(is_resting)
            && self.left_bytes + self.bytes / ERROR_SHARE > self.limit(is_resting)
    }

    fn limit(self, is_resting: bool) -> u64 {
        let limit = match is_resting {
            true => self.bytes - self.bytes / RESTING_SHARE,
            false => self.largest_run_bytes - self.largest_run_bytes / SHRUNK_SHARE,
        };
        limit.min(self.bytes.saturating_sub(FREED_BYTES_MIN))
    }
}
