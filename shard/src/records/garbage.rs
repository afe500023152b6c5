//! What compaction removes: raw values that have expired, and versions of transactional keys that
//! no snapshot can see any more.
//!
//! The watermark of a region's tree says up to when. In a raw region it is the region's stamp:
//! entries with conditions are applied again after a crash and must find the same values, so only
//! the watermark of what is flushed counts. In a transactional region it is the GC safe point. Its
//! entries have no conditions, so the present watermark counts. Scans are never applied again, so
//! in both kinds of region they may pass what is gone at the present watermark.

use super::value;
use pinion_engine::tree::{CompactionFilter, Verdict, Watermarks};
use pinion_txn::garbage;
use pinion_txn::record::Version;
use pinion_txn::value::ValueRef;
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, RegionStamp, Timestamp};

/// Judges the entries of all regions.
pub(crate) struct GarbageFilter;

impl CompactionFilter for GarbageFilter {
    fn judge(
        &self,
        family: ColumnFamily,
        key: &[u8],
        value: &[u8],
        watermarks: Watermarks,
    ) -> Verdict {
        if is_of(Zone::Transactional, key) {
            return match garbage::judge(family, key, value, Timestamp(watermarks.applied)) {
                garbage::Verdict::Keep => Verdict::Keep,
                garbage::Verdict::Drop => Verdict::Drop,
                garbage::Verdict::Delete => Verdict::Delete,
            };
        }
        // A value without a valid envelope is kept; the next read of it reports the damage.
        let has_expired = is_of(Zone::Raw, key)
            && value::open(value)
                .is_some_and(|opened| opened.is_expired(RegionStamp::from_ms(watermarks.flushed)));
        if has_expired { Verdict::Delete } else { Verdict::Keep }
    }

    fn garbage_from(&self, family: ColumnFamily, key: &[u8], value: &[u8]) -> Option<u64> {
        if is_of(Zone::Transactional, key) {
            let (from, _) = garbage::end_of_life(family, key, value)?;
            // Such a version is tiny, and no reason to copy the large values around it. It goes in
            // the compaction that the tombstone of its value causes.
            let has_value_record = family == ColumnFamily::Default
                && Version::past(from, value).is_ok_and(|past| past.unread().is_some());
            return (!has_value_record).then_some(from.0);
        }
        let opened = is_of(Zone::Raw, key).then(|| value::open(value)).flatten();
        opened.and_then(|opened| opened.expiry).map(RegionStamp::ms)
    }

    fn absent_from(&self, family: ColumnFamily, key: &[u8], value: &[u8]) -> Option<u64> {
        if is_of(Zone::Transactional, key) {
            let (from, how) = garbage::end_of_life(family, key, value)?;
            return (how == garbage::Verdict::Delete).then_some(from.0);
        }
        self.garbage_from(family, key, value)
    }

    fn judges_by_head(&self) -> bool {
        true
    }

    fn deletes_by_put(&self, key: &[u8]) -> bool {
        is_of(Zone::Transactional, key)
    }

    fn is_value_record(&self, family: ColumnFamily, key: &[u8]) -> bool {
        family == ColumnFamily::Default && ValueRef::split(key).is_some()
    }

    fn watermark(&self, key: &[u8], watermarks: Watermarks) -> u64 {
        if is_of(Zone::Transactional, key) { watermarks.applied } else { watermarks.flushed }
    }
}

fn is_of(zone: Zone, key: &[u8]) -> bool {
    key.first() == Some(&zone.prefix())
}
