//! Which region a core compacts next.
//!
//! The region with the highest pressure goes first. One that holds writers back does not wait for
//! the end of a compaction that holds none back: that one pauses, and goes on afterwards. So at
//! most two have their buffers.

use super::Engine;
use super::region::OpenRegion;
use super::statistics::count;
use crate::Error;
use crate::compaction::CompactionStep;
use pinion_runtime::{Instant, fs, now};
use pinion_types::RegionId;
use std::rc::Rc;
use std::time::Duration;

/// Bytes that a compaction reads before it looks whether the engine closes, or a split or a move
/// waits for the region: about 10 ms. Calls to the region wait as long.
pub(super) const COMPACTION_STEP_BYTES: u64 = 1 << 20;
/// How long the other regions go first after a region's compaction has failed.
const FAILED_REST: Duration = Duration::from_secs(5);

/// The task that compacts.
pub(super) struct Compactions {
    engine: Engine,
    paused: Option<RegionId>,
    failed: Vec<(RegionId, Instant)>,
}

impl Compactions {
    /// Compacts until the engine closes.
    pub(super) async fn run(engine: Engine) {
        let mut this = Self { engine: engine.clone(), paused: None, failed: Vec::new() };
        let maintenance = &engine.0.maintenance;
        while !engine.0.closing.get() {
            let Some(region) = this.next() else {
                maintenance.next_ring().await;
                continue;
            };
            let busy = region.occupy();
            let compacted = this.compact(&region).await;
            drop(busy);
            if region.tree.has_obsolete() {
                maintenance.ring();
            }
            if compacted.is_err() {
                this.failed.push((region.id, now()));
            }
            engine.note(&compacted, "compaction", &region).await;
        }
        maintenance.end_task();
    }

    fn next(&mut self) -> Option<Rc<OpenRegion>> {
        if self.engine.is_removal_behind() {
            return None;
        }
        self.failed.retain(|(_, at)| at.elapsed() < FAILED_REST);
        let first = self.most_urgent();
        if first.as_deref().is_some_and(holds_writers_back) {
            return first;
        }
        let paused = self.engine.first_free(self.paused.take().into_iter());
        paused.or(first).or_else(|| self.engine.compaction_wanted())
    }

    fn most_urgent(&self) -> Option<Rc<OpenRegion>> {
        let may_try = |id: &RegionId| self.failed.iter().all(|(failed, _)| failed != id);
        self.engine.first_free(self.engine.needs().urgency.descending().filter(may_try))
    }

    /// One compaction, to its end unless it pauses, the engine closes or a structural step wants
    /// the region: then it goes on later, or is given up.
    async fn compact(&mut self, region: &OpenRegion) -> Result<(), Error> {
        let engine = self.engine.clone();
        self.paused.take_if(|paused| *paused == region.id);
        while !engine.0.closing.get() && !region.is_held() {
            let _hurry = holds_writers_back(region).then(fs::Hurry::begin);
            let is_crowded = engine.needs().is_crowded();
            match region.tree.compact_step_of_core(COMPACTION_STEP_BYTES, is_crowded).await? {
                CompactionStep::Progress(_) => {}
                CompactionStep::Done(_) => {
                    count(&engine.0.counters.compactions);
                    break;
                }
                CompactionStep::Idle => break,
            }
            if !holds_writers_back(region)
                && self.paused.is_none()
                && self.most_urgent().as_deref().is_some_and(holds_writers_back)
            {
                self.paused = Some(region.id);
                break;
            }
        }
        Ok(())
    }
}

fn holds_writers_back(region: &OpenRegion) -> bool {
    region.tree.write_pressure() > 1.0
}
