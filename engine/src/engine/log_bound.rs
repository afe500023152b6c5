//! The regions that keep the log from shrinking.
//!
//! A segment is freed when all regions with entries in it are flushed and their logs compacted.
//! Under uniform writes that is every region. So the engine flushes one after the other, and does
//! not wait until the log of the previous one is compacted.

use super::Engine;
use super::region::OpenRegion;
use pinion_types::RegionId;
use std::rc::Rc;

impl Engine {
    /// Waits until the log is over its bound, or is held by a small region, because of entries that
    /// are flushed. Returns the regions whose logs are to be compacted, the one with the oldest
    /// entry first. The list is empty when the engine closes.
    pub async fn logs_past_bound(&self) -> Vec<RegionId> {
        while !self.0.closing.get() {
            let mut holders = self.0.log.holders();
            holders.retain(|id| {
                self.region(*id).is_some_and(|region| self.has_flushed_entries(&region))
            });
            if !holders.is_empty() {
                return holders;
            }
            self.0.maintenance.next_ring().await;
        }
        Vec::new()
    }

    /// Bytes that the log of one of so many cores may keep for other stores: its share of what is
    /// still free, less twice the reserve at which writes are refused. So they take at most half of
    /// the space that there would be without them.
    pub fn space_for_archive(&self, cores: usize) -> u64 {
        (self.available_bytes() / cores as u64).saturating_sub(2 * self.reserve_bytes())
    }

    /// Whether some regions should release their part of the log.
    pub(super) fn should_log_shrink(&self) -> bool {
        self.0.log.excess_bytes() > 0 || self.0.log.small_holder().is_some()
    }

    /// The next region to flush so that the log can shrink. It stays the next until it is flushed.
    pub(super) fn flush_wanted_by_log(&self) -> Option<Rc<OpenRegion>> {
        let mut holders = self.0.maintenance.log_holders.borrow_mut();
        if !self.should_log_shrink() {
            holders.clear();
            return None;
        }
        // The list is kept, because to make it visits all regions.
        for is_stale in [false, true] {
            if is_stale {
                let ids = self.0.log.holders().into_iter().rev();
                *holders = ids.map(|id| (id, self.0.log.first_index(id))).collect();
            }
            while let Some(&(id, first)) = holders.last() {
                if let Some(region) = self.region(id).filter(|region| !region.is_held())
                    && region.tree.flushed().0 < first
                    && region.tree.flushed() < region.tree.applied()
                {
                    return Some(region);
                }
                holders.pop();
            }
        }
        None
    }

    fn has_flushed_entries(&self, region: &OpenRegion) -> bool {
        region.tree.flushed().0 >= self.0.log.first_index(region.id)
    }
}
