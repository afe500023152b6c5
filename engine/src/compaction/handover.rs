//! A finished compaction hands the cache's room over from its inputs to its outputs (decision
//! 0087).

use crate::cache::BlockCache;
use crate::table::{Refill, Table};
use crate::tree::TableHandle;
use pinion_runtime::{Lane, spawn_in};
use std::rc::Rc;

/// The tables from which the outputs inherit their heat; none if they have no cached block.
pub(super) fn predecessors(inputs: &[Rc<TableHandle>]) -> Rc<[Table]> {
    let is_cached = inputs.iter().any(|input| input.table.has_cached_blocks());
    inputs.iter().filter(|_| is_cached).map(|input| input.table.clone()).collect()
}

/// Evicts the inputs' blocks, and then runs the refills. An input stays open while the other region
/// of a split uses it, so its blocks cannot wait for that. A task does the work, because a split
/// and the region's callers may wait for the compaction.
pub(super) fn start<'a>(
    cache: &Rc<BlockCache>,
    inputs: impl Iterator<Item = &'a Rc<TableHandle>>,
    refills: Vec<Refill>,
) {
    let cached = inputs.filter(|input| input.table.has_cached_blocks());
    let parts: Vec<_> = cached.map(|it| it.table.cached_part(&it.first, &it.end)).collect();
    if parts.is_empty() && refills.is_empty() {
        return;
    }
    let cache = cache.clone();
    spawn_in(Lane::Throughput, async move {
        for (table, offsets) in parts {
            cache.evict_within(table, offsets).await;
        }
        Refill::run_all(refills).await;
    });
}
