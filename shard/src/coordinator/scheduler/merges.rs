//! The scheduler's part in merges: it asks the leaders of regions to begin them.
//! [`pinion_scheduler::merge`] has the rules.

use crate::coordinator::{Coordinator, SystemRegion, monotonic};
use futures_util::future::select;
use pinion_capnp::admin::MergeRegions;
use pinion_capnp_server::link::{Merge, MergeFate, MergeStepKind};
use pinion_runtime::time::timeout;
use pinion_runtime::{pause, sleep};
use pinion_scheduler::merge::{MergeError, MergePlanner, ReadyMerge};
use pinion_types::Refusal;
use std::pin::pin;
use std::time::Duration;

/// The time between two plans, and that time while merges are under way.
const PLAN_EVERY: Duration = Duration::from_secs(1);
const PLAN_AGAIN: Duration = Duration::from_millis(25);
/// How long a merge by hand waits until the scheduler has heard of the merged region.
const HEARD_WITHIN: Duration = Duration::from_secs(2);

/// The answer while a merge cannot begin or go on.
pub(crate) const MERGE_BUSY: Refusal =
    Refusal::ServerBusy { retry_after: Duration::from_millis(100) };

/// What the scheduler of one term knows for merges.
#[derive(Default)]
pub(super) struct ScheduledMerges {
    pub(super) planner: MergePlanner,
    has_read_borders: bool,
}

impl<R: SystemRegion> Coordinator<R> {
    /// Merges small and cold regions. It never returns.
    pub(crate) async fn plan_merges(&self) {
        loop {
            pause(PLAN_EVERY).await;
            if self.region.serves()
                && let Err(refusal) = self.merge_due().await
            {
                log::debug!("no regions are merged for now: {refusal}");
            }
        }
    }

    async fn merge_due(&self) -> Result<(), Refusal> {
        if !self.with_scheduler(|it| it.merges.has_read_borders)? {
            self.read_borders().await?;
            self.with_scheduler(|it| it.merges.has_read_borders = true)?;
        }
        while self.with_scheduler(|it| it.merges.planner.has_borders())? && self.region.serves() {
            let keys = self.region.limits().region_split_keys;
            let plan =
                self.with_scheduler(|it| it.merges.planner.plan(&mut it.view, keys, monotonic()))?;
            for ready in plan.merges {
                self.spawn(async |this| this.merge_planned(ready).await);
            }
            if !plan.gone.is_empty() {
                self.write_borders(&plan.gone, None).await?;
            }
            if !self.with_scheduler(|it| it.merges.planner.is_busy())? {
                break;
            }
            sleep(PLAN_AGAIN).await;
        }
        Ok(())
    }

    async fn merge_planned(&self, ready: ReadyMerge) {
        let source = ready.source.id;
        // This read also makes sure that no other scheduler has been asked to keep the border.
        let merged = match self.border_may_go(source).await {
            Ok(true) => self.begin_merge(ready).await,
            Ok(false) => Err(Refusal::invalid("its border is to stay")),
            Err(refusal) => Err(refusal),
        };
        // If the outcome is unknown, the planner waits for it.
        if !matches!(merged, Ok(MergeFate::Merged | MergeFate::Open) | Err(Refusal::TimedOut)) {
            log::debug!("region {source} is not merged: {merged:?}");
            drop(self.with_scheduler(|it| it.merges.planner.failed(source)));
        }
    }

    /// Takes one step of a merge for an administrator, who asks again after `MERGE_BUSY`.
    pub(crate) async fn merge(&self, call: MergeRegions) -> Result<(), Refusal> {
        let MergeRegions { regions: [one, other], dry_run } = call;
        self.load_scheduler(self.store()).await?;
        let ready = self.with_scheduler(|it| match it.view.ready_merge(one, other) {
            Err(MergeError::StoreAway(_)) if !it.view.is_complete(monotonic()) => Err(MERGE_BUSY),
            ready => ready.map_err(refusal),
        })??;
        let ready = match ready {
            _ if dry_run => return Ok(()),
            Some(ready) => ready,
            None => {
                let moved =
                    self.with_scheduler(|it| it.view.bring_together(one, other, monotonic()))?;
                return Err(moved.map_or_else(refusal, |()| MERGE_BUSY));
            }
        };
        let source = ready.source.id;
        match self.begin_merge(ready).await {
            Ok(MergeFate::Merged) => {}
            Err(lasting @ (Refusal::InvalidArgument(_) | Refusal::DiskFull)) => {
                return Err(lasting);
            }
            _ => return Err(MERGE_BUSY),
        }
        // The caller's next merge is checked against the view.
        let heard = pin!(async {
            while self.with_scheduler(|it| it.view.region(source).is_some()) == Ok(true) {
                self.scheduler.heard.notified().await;
            }
        });
        timeout(HEARD_WITHIN, select(heard, pin!(self.region.ended()))).await;
        Ok(())
    }

    async fn begin_merge(&self, ready: ReadyMerge) -> Result<MergeFate, Refusal> {
        let merge = Merge::new(ready.source, ready.target.id, ready.target.epoch);
        self.region.ask_merge(ready.leader, MergeStepKind::Begin, &merge).await
    }
}

fn refusal(error: MergeError) -> Refusal {
    match error {
        // Its leader may not have reported it yet.
        MergeError::Unknown(region) => Refusal::RegionNotFound(region),
        MergeError::Busy => MERGE_BUSY,
        error => Refusal::invalid(error.to_string()),
    }
}
