//! Executes the moves between cores that [`balance`](super::balance) asks for.

use super::balance::{CoreLoad, Move, next_move};
use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use crate::error::ShardError;
use crate::replica::Peer;
use pinion_capnp::RegionInfo;
use pinion_types::key::Zone;
use pinion_types::{CoreId, Refusal, Region, RegionId};
use std::rc::Rc;
use std::time::Duration;

/// The least time between two moves of a region from one core of the store to another.
const MOVE_EVERY: Duration = Duration::from_secs(1);
/// How long a core leads no region before it gets one from another core. The scheduler's transfers
/// may give it one meanwhile.
const LEADERLESS_FOR: Duration = Duration::from_secs(10);
/// How long a peer that has changed cores waits to hear of its leader, and how often it looks.
const LEAD_AGAIN_WITHIN: Duration = Duration::from_secs(1);
const LEAD_AGAIN_EVERY: Duration = Duration::from_millis(20);

impl Shard {
    /// Whether this core should lead regions: it has room for writes, and does not stop.
    pub(crate) fn is_fit_to_lead(&self) -> bool {
        self.0.engine.accepts_writes() && !self.0.shutdown.is_ending()
    }

    /// Moves a small region from one core to another, if one has many more regions. Those that are
    /// new to the store come to any core.
    pub(crate) fn spread_over_cores(&self, cores: &[CoreLoad]) {
        if self.0.placement.moved.get().elapsed() < MOVE_EVERY || self.0.shutdown.is_ending() {
            return;
        }
        let next = next_move(cores);
        let Some(Move { from, to, region, is_led: false }) = next else {
            return self.spread_leaders(next);
        };
        self.0.placement.moved.set(pinion_runtime::now());
        self.tell(from, move |shard| {
            let shard = shard.clone();
            pinion_runtime::spawn(async move {
                if let Err(error) = shard.move_quietly(region, to).await {
                    log::debug!("region {region} stays on core {from}: {error}");
                }
            });
        });
    }

    /// Gives a core that leads no region one from a core that leads several. The scheduler counts
    /// leaders only for whole stores.
    fn spread_leaders(&self, next: Option<Move>) {
        let since = &self.0.placement.leaders_uneven_since;
        let next = next.filter(|_| self.0.limits.replicas > 0);
        let Some(Move { from, to, region, .. }) = next else { return since.set(None) };
        let begun = since.take().unwrap_or_else(pinion_runtime::now);
        if begun.elapsed() < LEADERLESS_FOR {
            return since.set(Some(begun));
        }
        self.tell(from, move |shard| {
            let shard = shard.clone();
            pinion_runtime::spawn(async move {
                if let Err(error) = shard.move_leader(region, to).await {
                    log::debug!("the leader of region {region} stays on core {from}: {error}");
                }
            });
        });
    }

    /// Moves a region that this core leads. Another store leads it during the move.
    async fn move_leader(&self, region: RegionId, to: CoreId) -> Result<(), ShardError> {
        self.0.engine.prepare_move(region).await?;
        if self.leading(region).is_err() || self.0.placement.steps.borrow().contains_key(&region) {
            return Ok(());
        }
        self.give_up_leading(region).await;
        if self.peer(region).is_some_and(|peer| moves_without_election(&peer)) {
            self.move_prepared(region, to).await?;
            self.tell(to, move |shard| {
                drop(pinion_runtime::spawn(shard.clone().lead_again(region)));
            });
        }
        Ok(())
    }

    /// Asks a region's leader to transfer the leadership to this core's peer.
    async fn lead_again(self, region: RegionId) {
        let begun = pinion_runtime::now();
        while begun.elapsed() < LEAD_AGAIN_WITHIN && self.is_fit_to_lead() {
            let may_ask =
                |peer: &Rc<Peer>| !peer.is_leader() && !peer.is_leaving() && !peer.is_doubted();
            let Some(peer) = self.peer(region).filter(may_ask) else { return };
            if peer.leader().is_some() {
                peer.transfer_to(peer.peer().id);
                return self.enqueue(&peer);
            }
            pinion_runtime::sleep(LEAD_AGAIN_EVERY).await;
        }
    }

    async fn move_quietly(&self, region: RegionId, to: CoreId) -> Result<(), ShardError> {
        self.0.engine.prepare_move(region).await?;
        // The peer may have come to lead its region meanwhile.
        match self.peer(region) {
            Some(peer) if moves_without_election(&peer) => self.move_prepared(region, to).await,
            _ => Ok(()),
        }
    }

    /// Moves new regions to the cores with the fewest regions, so that the store uses all cores.
    pub(crate) async fn spread(&self, made: &[RegionInfo]) {
        let mut cores = vec![CoreLoad::default(); self.0.mailbox.cores()];
        for route in self.router().iter().filter(|route| is_raw(&route.region)) {
            if let Some(core) = cores.get_mut(usize::from(route.core.0)) {
                core.peers += 1;
            }
        }
        for info in made {
            let home = usize::from(info.core.0);
            cores[home].new = Some(info.region.id);
            let next = next_move(&cores);
            cores[home].new = None;
            let Some(Move { from, to, region, .. }) = next else { continue };
            match self.relocate(from, region, to).await {
                Ok(()) if is_raw(&info.region) => {
                    cores[home].peers -= 1;
                    cores[usize::from(to.0)].peers += 1;
                }
                Ok(()) => {}
                Err(error) => log::warn!("region {region} stays on core {from}: {error}"),
            }
        }
    }

    async fn relocate(&self, from: CoreId, region: RegionId, to: CoreId) -> Result<(), Refusal> {
        let move_out = async move |shard: Self| {
            shard.give_up_leading(region).await;
            shard.move_region(region, to).await.map_err(|error| error.refusal())
        };
        self.call(from, move_out).await.map_err(NoAnswer::for_read)?
    }
}

/// Whether another core can take a peer over while its region goes on: another store leads the
/// region, or this peer is its only voter, which leads again at once.
///
/// That this peer does not serve is not enough. It may be about to, as after a split, and then
/// nobody would lead until the others notice.
pub(crate) fn moves_without_election(peer: &Peer) -> bool {
    peer.is_only_voter() || peer.leader().is_some_and(|leader| leader.store != peer.peer().store)
}

fn is_raw(region: &Region) -> bool {
    region.start.first() == Some(&Zone::Raw.prefix())
}
