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
    /// are flushed; gives the region whose log is to be compacted. `None` when the engine closes.
    pub async fn log_past_bound(&self) -> Option<RegionId> {
        self.logs_past_bound().await.first().copied()
    }

    /// The same with all such regions, the one with the oldest entry first. The list is empty when
    /// the engine closes.
    pub async fn logs_past_bound(&self) -> Vec<RegionId> {
        while !self.0.closing.get() {
            let mut holders = self.log_holders();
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

    /// Whether some regions should release their part of the log.
    pub(super) fn should_log_shrink(&self) -> bool {
        self.is_log_past_bound() || self.0.log.small_holder().is_some()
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
                let ids = self.log_holders().into_iter().rev();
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

    /// Past the bound, the regions that hold the oldest segment, the one with the oldest entry
    /// first. Within the bound, a small region that would let the log grow so far.
    fn log_holders(&self) -> Vec<RegionId> {
        if !self.is_log_past_bound() {
            return self.0.log.small_holder().into_iter().collect();
        }
        let mut holders = self.0.log.oldest_holders();
        holders.sort_unstable();
        holders.into_iter().map(|(_, id)| id).collect()
    }

    fn is_log_past_bound(&self) -> bool {
        self.0.log.live_bytes() > self.0.options.replay_bytes_max
    }

    fn has_flushed_entries(&self, region: &OpenRegion) -> bool {
        region.tree.flushed().0 >= self.0.log.first_index(region.id)
    }
}
