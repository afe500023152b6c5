//! Executes the moves between cores that [`pinion_scheduler::load::cores`] decides. Core 0 plans.

use crate::core::Core;
use crate::region_changes::RegionChanges;
use crate::region_changes::load::ROUND;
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

impl RegionChanges {
    /// Gives the regions that a split has made and changed their loads and their cores.
    pub(crate) async fn spread(&self, made: &[RegionInfo]) {
        let parts: Vec<Region> = made.iter().map(|info| info.region.clone()).collect();
        // If core 0 does not answer, its next plan finds the regions.
        let _ = self
            .core
            .call(CoreId(0), async move |changes: RegionChanges| place(&changes, &parts).await)
            .await;
    }
}

/// Keeps the balance between cores from moving a region for some time.
pub(crate) fn hold_on_core(core: &Core, region: RegionId, time: Duration) {
    core.tell(CoreId(0), move |changes: &RegionChanges| {
        let state = &changes.load;
        state.balancer.borrow_mut().hold(&state.tracker.borrow(), region, time.as_secs());
    });
}

/// Evens out the cores, until the store stops.
pub(crate) async fn balance(changes: RegionChanges) {
    let state = &changes.load;
    loop {
        pinion_runtime::pause(ROUND).await;
        let counts = changes.core.ask_cores(|core: &Core| core.regions().count()).await;
        let count = counts.into_iter().flatten().sum();
        if !state.balancer.borrow().is_due(&state.tracker.borrow(), count) {
            continue;
        }
        if let Some(residents) = residents(&changes).await.filter(|_| state.placing.get() == 0) {
            let moves =
                state.balancer.borrow_mut().plan(&mut state.tracker.borrow_mut(), &residents);
            execute(&changes.core, moves).await;
        }
    }
}

async fn place(changes: &RegionChanges, parts: &[Region]) {
    let state = &changes.load;
    state.tracker.borrow_mut().divide(parts);
    state.placing.update(|splits| splits + 1);
    if changes.core.cores() > 1
        && let Some(residents) = residents(changes).await
    {
        let moves = state.balancer.borrow().place(&state.tracker.borrow(), &residents, parts);
        execute(&changes.core, moves).await;
    }
    state.placing.update(|splits| splits - 1);
}

/// All replicas of the store. `None` if a core does not answer.
async fn residents(changes: &RegionChanges) -> Option<Vec<Resident>> {
    let of_core = |core: &Core| {
        let residents = core.peers().into_iter().map(|peer| {
            let bytes = peer.tree().size().bytes();
            let mut resident = Resident::new(&peer.region(), core.id(), bytes, peer.serves());
            let is_alike = |store| core.transport().stores().cores_of(store) == Some(core.cores());
            let leader = peer.leader().filter(|leader| is_alike(leader.store));
            resident.preferred = leader.and_then(|leader| peer.core_of(leader.id));
            resident
        });
        residents.collect::<Vec<_>>()
    };
    let cores: Option<Vec<_>> = changes.core.ask_cores(of_core).await.into_iter().collect();
    cores.map(|cores| cores.concat())
}

async fn execute(core: &Core, moves: Vec<Move>) {
    let one = async |Move { region, from, to, .. }| {
        let move_out = async move |changes: RegionChanges| {
            // Neither retained entries nor cursors would come along.
            let should_stay = changes.core.peer(region).is_some_and(|peer| {
                changes.cluster.catch_up().depends_on(&changes.core, &peer)
                    || changes.reads.cursors().reads(&peer)
            });
            if should_stay {
                hold_on_core(&changes.core, region, RETRY_AFTER);
            } else if !changes.core.shutdown().is_ending()
                && let Err(error) = changes.move_region(region, to).await
            {
                log::debug!("region {region} stays on core {from}: {error}");
                hold_on_core(&changes.core, region, RETRY_AFTER);
            }
        };
        // The next plan repeats a move that a core was too busy to begin.
        let _ = core.call(from, move_out).await;
    };
    stream::iter(moves).map(one).cold_buffer_unordered(MOVING_MAX).count().await;
}
