//! Executes the moves between cores that [`pinion_scheduler::load::cores`] decides. Core 0 plans.

use crate::core::Shard;
use crate::core::load::{ROUND, ask_cores};
use futures_util::stream::{self, StreamExt as _};
use pinion_capnp::RegionInfo;
use pinion_runtime::cold::ColdBuffer as _;
use pinion_scheduler::load::cores::{Move, Resident};
use pinion_types::{CoreId, Region, RegionId};
use std::time::Duration;

/// Moves of one plan that are under way at the same time. They share the syncs of the logs.
const MOVING_MAX: usize = 4;
/// How long a region stays whose move has failed.
const RETRY_AFTER: Duration = Duration::from_secs(5);

impl Shard {
    /// Whether this core should lead regions: it can write, and does not stop.
    pub(crate) fn is_fit_to_lead(&self) -> bool {
        self.0.engine.accepts_writes()
            && !self.0.transport.reachability().is_withdrawn()
            && !self.0.shutdown.is_ending()
    }

    /// Gives the regions that a split has made and changed their loads and their cores.
    pub(crate) async fn spread(&self, made: &[RegionInfo]) {
        let parts: Vec<Region> = made.iter().map(|info| info.region.clone()).collect();
        // If core 0 does not answer, its next plan finds the regions.
        let _ = self.call(CoreId(0), async move |shard| place(&shard, &parts).await).await;
    }
}

/// Keeps the balance between cores from moving a region for some time.
pub(crate) fn hold_on_core(shard: &Shard, region: RegionId, time: Duration) {
    shard.tell(CoreId(0), move |shard| {
        let state = &shard.0.placement.load;
        state.balancer.borrow_mut().hold(&state.tracker.borrow(), region, time.as_secs());
    });
}

/// Evens out the cores, until the store stops.
pub(crate) async fn balance(shard: Shard) {
    let state = &shard.0.placement.load;
    loop {
        pinion_runtime::pause(ROUND).await;
        let counts = ask_cores(&shard, |shard| shard.0.regions.count()).await;
        let count = counts.into_iter().flatten().sum();
        if !state.balancer.borrow().is_due(&state.tracker.borrow(), count) {
            continue;
        }
        if let Some(residents) = residents(&shard).await.filter(|_| state.placing.get() == 0) {
            let moves =
                state.balancer.borrow_mut().plan(&mut state.tracker.borrow_mut(), &residents);
            execute(&shard, moves).await;
        }
    }
}

async fn place(shard: &Shard, parts: &[Region]) {
    let state = &shard.0.placement.load;
    state.tracker.borrow_mut().divide(parts);
    state.placing.update(|splits| splits + 1);
    if shard.0.mailbox.cores() > 1
        && let Some(residents) = residents(shard).await
    {
        let moves = state.balancer.borrow().place(&state.tracker.borrow(), &residents, parts);
        execute(shard, moves).await;
    }
    state.placing.update(|splits| splits - 1);
}

/// All replicas of the store. `None` if a core does not answer.
async fn residents(shard: &Shard) -> Option<Vec<Resident>> {
    let of_core = |shard: &Shard| {
        let residents = shard.peers().into_iter().map(|peer| {
            let bytes = peer.tree().size().bytes();
            let mut resident = Resident::new(&peer.region(), shard.core(), bytes, peer.serves());
            let is_alike =
                |store| shard.0.transport.stores().cores_of(store) == Some(shard.0.mailbox.cores());
            let leader = peer.leader().filter(|leader| is_alike(leader.store));
            resident.preferred = leader.and_then(|leader| peer.core_of(leader.id));
            resident
        });
        residents.collect::<Vec<_>>()
    };
    let cores: Option<Vec<_>> = ask_cores(shard, of_core).await.into_iter().collect();
    cores.map(|cores| cores.concat())
}

async fn execute(shard: &Shard, moves: Vec<Move>) {
    let one = async |Move { region, from, to, .. }| {
        let move_out = async move |shard: Shard| {
            // Neither retained entries nor cursors would come along.
            let should_stay = shard.peer(region).is_some_and(|peer| {
                shard.0.catch_up.depends_on(&shard, &peer) || shard.0.budgets.cursors().reads(&peer)
            });
            if should_stay {
                hold_on_core(&shard, region, RETRY_AFTER);
            } else if !shard.0.shutdown.is_ending()
                && let Err(error) = shard.move_region(region, to).await
            {
                log::debug!("region {region} stays on core {from}: {error}");
                hold_on_core(&shard, region, RETRY_AFTER);
            }
        };
        // The next plan repeats a move that a core was too busy to begin.
        let _ = shard.call(from, move_out).await;
    };
    stream::iter(moves).map(one).cold_buffer_unordered(MOVING_MAX).count().await;
}
