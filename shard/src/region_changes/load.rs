//! The load of a store. Each core counts its work, and core 0 collects it once a second.

use crate::core::Core;
use crate::region_changes::RegionChanges;
use pinion_capnp::admin::{CoreLoad, ReplicaLoad, StoreLoad};
use pinion_runtime::usage::UsageMeter;
use pinion_scheduler::load::cores::CoreBalancer;
use pinion_scheduler::load::tracker::{CoreWork, LoadTracker};
use pinion_scheduler::load::{LoadReport, SplitPolicy};
use pinion_types::CoreId;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The length of a round.
pub(crate) const ROUND: Duration = Duration::from_secs(1);

/// What a core keeps about load. All but the first two fields are used on core 0 only.
#[derive(Default)]
pub(crate) struct LoadState {
    meter: RefCell<Option<UsageMeter>>,
    /// How many regions this core has split because of their load.
    pub(super) splits: Cell<u64>,
    pub(super) tracker: RefCell<LoadTracker>,
    pub(super) balancer: RefCell<CoreBalancer>,
    /// Splits whose parts are on their way to their cores.
    pub(super) placing: Cell<usize>,
    /// Whether the scheduler has yet to hear of the last round.
    has_news: Cell<bool>,
    /// As the scheduler has last told it.
    pub(super) policy: RefCell<SplitPolicy>,
}

impl LoadState {
    /// The report for the scheduler, once after each round.
    pub(crate) fn take_report(&self) -> Option<LoadReport> {
        self.has_news.take().then(|| self.tracker.borrow().report())
    }

    /// Begins to track the load of so many cores.
    pub(crate) fn track(&self, cores: usize) {
        self.tracker.replace(LoadTracker::new(cores));
    }

    pub(crate) fn set_policy(&self, policy: SplitPolicy) {
        self.policy.replace(policy);
    }

    pub(crate) fn splits(&self) -> u64 {
        self.splits.get()
    }
}

/// Collects the work of all cores, until the store stops. Runs on core 0.
pub(crate) async fn measure(changes: RegionChanges) {
    let state = &changes.load;
    loop {
        let cores = changes.core.ask_cores(end_round).await.into_iter();
        state.tracker.borrow_mut().add_round(cores.map(Option::unwrap_or_default).collect());
        state.has_news.set(true);
        pinion_runtime::pause(ROUND).await;
    }
}

fn end_round(changes: &RegionChanges) -> CoreWork {
    let mut work = changes.core.regions().roster().work().take();
    let mut meter = changes.load.meter.borrow_mut();
    let Some(meter) = &mut *meter else {
        // The work of the start is no load.
        *meter = Some(UsageMeter::begin());
        let mut first = CoreWork::default();
        first.batches = work.batches;
        return first;
    };
    let usage = meter.read(work.units());
    (work.elapsed, work.busy) = (usage.elapsed, usage.busy);
    (work.processor, work.working) = (usage.processor, usage.working);
    for (region, work) in &mut work.regions {
        work.is_leader = changes.core.peer(*region).is_some_and(|peer| peer.is_leader());
    }
    work
}

/// The store's load as administrators see it, without its uptime. Runs on core 0.
pub(crate) async fn describe(changes: RegionChanges) -> StoreLoad {
    let calls = changes.core.ask_cores(|core: &Core| core.metrics().call_times()).await;
    let (tracker, router) = (changes.load.tracker.borrow(), changes.core.router());
    let mut load = StoreLoad::default();
    load.store = changes.core.store();
    load.bucket_ends.extend(crate::core::metrics::bucket_ends());
    for (id, calls) in (0..).map(CoreId).zip(calls) {
        let mut core = CoreLoad::default();
        (core.core, core.is_stalled, core.calls) = (id, calls.is_none(), calls.unwrap_or_default());
        (core.busy_us, core.processor_us) = (tracker.busy_us(id), tracker.processor_us(id));
        load.cores.push(core);
    }
    for (region, tracked) in tracker.busiest().into_iter().take(StoreLoad::REPLICAS_MAX) {
        let Some(route) = router.get(region) else { continue };
        let mut replica = ReplicaLoad::default();
        (replica.region, replica.core) = (region, route.core);
        (replica.is_leader, replica.load) = (tracked.is_leader(), tracked.load());
        replica.hot_key = tracked.hot_key();
        load.replicas.push(replica);
    }
    load
}
