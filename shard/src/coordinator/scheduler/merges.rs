//! The scheduler's part in merges: it asks the leaders of regions to begin them.
//! [`pinion_scheduler::merge`] has the rules.

use crate::coordinator::oracle::monotonic;
use crate::coordinator::scheduler::borders::Borders;
use crate::core::Shard;
use crate::core::placement::PresentScheduler;
use crate::region_changes::merge::{BUSY, Merger};
use crate::replica::Peer;
use futures_util::future::join_all;
use pinion_capnp::admin::MergeRegions;
use pinion_capnp::link::{Merge, MergeFate, MergeStepKind};
use pinion_runtime::{now, pause, sleep, spawn};
use pinion_scheduler::merge::{MergeError, ReadyMerge};
use pinion_scheduler::view::StoreState;
use pinion_types::key::Zone;
use pinion_types::{Refusal, StoreId};
use std::rc::Rc;
use std::time::Duration;

/// The time between two plans, and that time while merges are under way.
const PLAN_EVERY: Duration = Duration::from_secs(1);
const PLAN_AGAIN: Duration = Duration::from_millis(25);
/// How long a merge by hand waits until the scheduler has heard of the merged region.
const HEARD_WITHIN: Duration = Duration::from_secs(2);

/// The merges of the cluster, on the core that leads the system region.
#[derive(Clone)]
pub(crate) struct MergeScheduler {
    shard: Shard,
    system: Rc<Peer>,
}

impl MergeScheduler {
    pub(crate) fn new(shard: Shard, system: Rc<Peer>) -> Self {
        Self { shard, system }
    }

    /// Merges small and cold regions whenever this core is the scheduler. Runs until it stops.
    pub(crate) async fn run(shard: Shard) {
        loop {
            pause(PLAN_EVERY).await;
            let system = shard.router().find(&[Zone::System.prefix()]).map(|it| it.region.id);
            let Some(Ok(system)) = system.map(|region| shard.leading(region)) else { continue };
            if let Err(refusal) = Self::new(shard.clone(), system).merge_due().await {
                log::debug!("no regions are merged for now: {refusal}");
            }
        }
    }

    async fn merge_due(&self) -> Result<(), Refusal> {
        if let Some(term) = self.with(|it| (!it.merges.has_read_borders).then_some(it.term))? {
            self.borders().read_all().await?;
            self.with(|it| it.merges.has_read_borders = it.term == term)?;
        }
        while self.with(|it| it.merges.planner.has_borders())? && self.system.serves() {
            self.check_versions().await?;
            let keys = self.shard.0.limits.region_split_keys;
            let plan = self.with(|it| it.merges.planner.plan(&mut it.view, keys, monotonic()))?;
            for ready in plan.merges {
                spawn(self.clone().merge_planned(ready));
            }
            if !plan.gone.is_empty() {
                self.borders().write(&plan.gone, None).await?;
            }
            if !self.with(|it| it.merges.planner.is_busy())? {
                break;
            }
            sleep(PLAN_AGAIN).await;
        }
        Ok(())
    }

    async fn merge_planned(self, ready: ReadyMerge) {
        let source = ready.source.id;
        // This read also makes sure that no other scheduler has been asked to keep the border.
        let merged = match self.borders().may_go(source).await {
            Ok(true) => self.begin(ready).await,
            Ok(false) => Err(Refusal::invalid("its border is to stay")),
            Err(refusal) => Err(refusal),
        };
        // If the outcome is unknown, the planner waits for it.
        if !matches!(merged, Ok(MergeFate::Merged | MergeFate::Open) | Err(Refusal::TimedOut)) {
            log::debug!("region {source} is not merged: {merged:?}");
            drop(self.with(|it| it.merges.planner.failed(source)));
        }
    }

    /// Takes one step of a merge for an administrator, who asks again while the answer is `BUSY`.
    pub(crate) async fn merge(&self, call: MergeRegions) -> Result<(), Refusal> {
        let MergeRegions { regions: [one, other], dry_run } = call;
        self.shard.load_scheduler(&self.system, self.shard.store()).await?;
        let ready = self.with(|it| match it.view.ready_merge(one, other) {
            Err(MergeError::StoreAway(_)) if !it.view.is_complete(monotonic()) => Err(BUSY),
            ready => ready.map_err(refusal),
        })??;
        self.check_versions().await?;
        let ready = match ready {
            _ if dry_run => return Ok(()),
            Some(ready) => ready,
            None => {
                let moved = self.with(|it| it.view.bring_together(one, other, monotonic()))?;
                return Err(moved.map_or_else(refusal, |()| BUSY));
            }
        };
        let source = ready.source.id;
        match self.begin(ready).await {
            Ok(MergeFate::Merged) => {}
            Err(lasting @ (Refusal::InvalidArgument(_) | Refusal::DiskFull)) => {
                return Err(lasting);
            }
            _ => return Err(BUSY),
        }
        // The caller's next merge is checked against the view.
        let begun = now();
        while self.with(|it| it.view.region(source).is_some()) == Ok(true)
            && begun.elapsed() < HEARD_WITHIN
        {
            sleep(PLAN_AGAIN).await;
        }
        Ok(())
    }

    async fn begin(&self, ready: ReadyMerge) -> Result<MergeFate, Refusal> {
        let merge = Merge::new(ready.source, ready.target.id, ready.target.epoch);
        Merger(self.shard.clone()).ask(ready.leader, MergeStepKind::Begin, &merge).await
    }

    /// Fails unless every store has shown to this scheduler that it knows merges. Any store may get
    /// a replica of the merged region, whose metadata have a newer format.
    async fn check_versions(&self) -> Result<(), Refusal> {
        let unknown: Vec<StoreId> = self.with(|it| {
            let stores = it.view.stores().filter(|store| store.config.state != StoreState::Removed);
            stores.map(|store| store.store).filter(|id| !it.merges.known_by.contains(id)).collect()
        })?;
        let (merger, none) = (Merger(self.shard.clone()), Merge::default());
        let probe = async |store| match merger.ask(store, MergeStepKind::Probe, &none).await {
            Ok(_) => self.with(|it| it.merges.known_by.extend([store])),
            Err(known @ (Refusal::InvalidArgument(_) | Refusal::ServerBusy { .. })) => Err(known),
            Err(_) => Err(Refusal::invalid(format!(
                "all stores must know merges, and store {store} does not answer"
            ))),
        };
        join_all(unknown.into_iter().map(probe)).await.into_iter().collect()
    }

    fn borders(&self) -> Borders<'_> {
        Borders { shard: &self.shard, system: &self.system }
    }

    fn with<T>(&self, look: impl FnOnce(&mut PresentScheduler) -> T) -> Result<T, Refusal> {
        self.shard.with_scheduler(&self.system, look)
    }
}

fn refusal(error: MergeError) -> Refusal {
    match error {
        // Its leader may not have reported it yet.
        MergeError::Unknown(region) => Refusal::RegionNotFound(region),
        MergeError::Busy => BUSY,
        error => Refusal::invalid(error.to_string()),
    }
}
