//! The load of a store. Each core counts its work, and core 0 collects it once a second.

use crate::core::Shard;
use pinion_capnp::admin::{CoreLoad, ReplicaLoad, StoreLoad};
use pinion_runtime::cold::join_all;
use pinion_runtime::now;
use pinion_runtime::usage::UsageMeter;
use pinion_scheduler::load::cores::CoreBalancer;
use pinion_scheduler::load::tracker::{CoreWork, LoadTracker};
use pinion_scheduler::load::{LoadReport, SplitPolicy};
use pinion_types::CoreId;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The length of a round, and how long a core may take to answer.
pub(crate) const ROUND: Duration = Duration::from_secs(1);

/// What a core keeps about load. All but the first two fields are used on core 0 only.
#[derive(Default)]
pub(crate) struct LoadState {
    meter: RefCell<Option<UsageMeter>>,
    /// How many regions this core has split because of their load.
    pub(crate) splits: Cell<u64>,
    pub(crate) tracker: RefCell<LoadTracker>,
    pub(crate) balancer: RefCell<CoreBalancer>,
    /// Splits whose parts are on their way to their cores.
    pub(crate) placing: Cell<usize>,
    /// Whether the scheduler has yet to hear of the last round.
    has_news: Cell<bool>,
    /// As the scheduler has last told it.
    pub(crate) policy: RefCell<SplitPolicy>,
}

impl LoadState {
    /// The report for the scheduler, once after each round.
    pub(crate) fn take_report(&self) -> Option<LoadReport> {
        self.has_news.take().then(|| self.tracker.borrow().report())
    }
}

/// Collects the work of all cores, until the store stops. Runs on core 0.
pub(crate) async fn measure(shard: Shard) {
    let state = &shard.0.placement.load;
    loop {
        let cores = ask_cores(&shard, end_round).await.into_iter();
        state.tracker.borrow_mut().add_round(cores.map(Option::unwrap_or_default).collect());
        state.has_news.set(true);
        pinion_runtime::pause(ROUND).await;
    }
}

/// The answers of all cores, in their order; `None` for a core that takes over a second.
pub(crate) async fn ask_cores<T: Send + 'static>(
    shard: &Shard,
    ask: fn(&Shard) -> T,
) -> Vec<Option<T>> {
    let answer = async |core| {
        let asked = shard.call(core, async move |shard| ask(&shard));
        shard.0.watch.until(now() + ROUND, asked).await?.ok()
    };
    join_all(shard.all_cores().map(answer)).await
}

fn end_round(shard: &Shard) -> CoreWork {
    let mut work = shard.0.regions.roster().work().take();
    let mut meter = shard.0.placement.load.meter.borrow_mut();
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
        work.is_leader = shard.peer(*region).is_some_and(|peer| peer.is_leader());
    }
    work
}

/// The store's load as administrators see it, without its uptime. Runs on core 0.
pub(crate) async fn describe(shard: Shard) -> StoreLoad {
    let calls = ask_cores(&shard, |shard| shard.0.metrics.call_times()).await;
    let (tracker, router) = (shard.0.placement.load.tracker.borrow(), shard.router());
    let mut load = StoreLoad::default();
    load.store = shard.store();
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
