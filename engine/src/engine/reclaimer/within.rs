//! Frees the space of one range of keys at once, for an owner that refuses writes because of it.

use super::ReclaimPass;
use crate::Error;
use crate::compaction::Reclaim;
use crate::engine::Engine;
use crate::engine::region::OpenRegion;
use crate::tree::{Tree, Waste};
use futures_util::future::LocalBoxFuture;
use pinion_runtime::{TaskQueue, spawn_in};
use pinion_types::RegionId;
use std::ops::Range;

/// Says that a range has had little left to free.
#[derive(Clone, Copy, Debug)]
pub struct Reclaimed {
    sequence: u64,
    next_watermark: Option<u64>,
}

impl Reclaimed {
    /// The watermark from which on there is more to free.
    pub fn next_watermark(self) -> Option<u64> {
        self.next_watermark
    }

    /// Whether that is still so.
    pub fn holds_for(self, tree: &Tree) -> bool {
        tree.last_sequence() == self.sequence
            && self.next_watermark.is_none_or(|it| tree.watermark() < it)
    }
}

impl Engine {
    /// Flushes and compacts a region, if enough of a range of its stored keys is deleted, replaced
    /// or garbage. `None` if the range needs another visit.
    pub fn reclaim_within(
        &self,
        id: RegionId,
        range: Range<Vec<u8>>,
    ) -> LocalBoxFuture<'static, Option<Reclaimed>> {
        let round = ReclaimPass { engine: self.clone() };
        Box::pin(spawn_in(TaskQueue::Throughput, async move {
            let region = round.engine.region(id)?;
            if round.should_stop(&region) || region.tree.is_damaged() {
                return None;
            }
            let _busy = region.occupy();
            round.engine.0.maintenance.begin_task();
            let reclaimed = round.reclaim_within(&region, &range).await;
            round.engine.0.maintenance.end_task();
            reclaimed.unwrap_or_else(|error| {
                log::debug!("region {id}: the space of old data is freed later: {error}");
                None
            })
        }))
    }
}

impl ReclaimPass {
    async fn reclaim_within(
        &self,
        region: &OpenRegion,
        range: &Range<Vec<u8>>,
    ) -> Result<Option<Reclaimed>, Error> {
        let (tree, should_stop) = (&region.tree, || self.should_stop(region));
        let mut is_flushed = false;
        loop {
            let watermark = tree.watermark();
            let Some(waste) = Waste::within(tree, range, None, &should_stop).await? else {
                return Ok(None);
            };
            if !Reclaim::pays_within(&waste, watermark) {
                let mut watermarks = waste.watermarks_after(watermark).into_iter();
                let next_watermark = watermarks.find(|later| Reclaim::pays_within(&waste, *later));
                return Ok(Some(Reclaimed { sequence: waste.sequence, next_watermark }));
            }
            let reclaim = Reclaim::within(tree, &waste, range, watermark);
            if reclaim.is_held_up(tree) {
                return Ok(None);
            }
            if is_flushed {
                self.compact(region, &reclaim).await?;
                return Ok(None);
            }
            // A flush may free enough by itself. It also lets compactions use the present
            // watermark.
            self.engine.flush_now(region).await?;
            is_flushed = true;
        }
    }
}
