//! Moving a region from one core of the store to another.
//!
//! Before that, while calls go on, the old core flushes the tree and waits until the region's old
//! files are removed. Then:
//!
//! 1. The old core freezes the region: new calls wait, and the calls in progress are completed. It
//!    flushes what was written since. Then messages wait too, so that the peer promises nothing
//!    that the new core would not know of.
//! 2. The old core packs the region's metadata, its hard state, the entries that are still needed,
//!    and the state of its Raft node.
//! 3. The new core writes the packed region to its own log with the next generation, and syncs it.
//!    This is the commit point. It opens the files of the tree again, because open files cannot
//!    move between threads. Its peer continues in the same role and term.
//! 4. All cores learn the new route. The old core passes the calls and messages on that have
//!    waited, and deletes the region's records from its log.
//!
//! After a crash before the sync of step 3 the region is on the old core. After a later crash both
//! logs have it, and the higher generation wins.

use super::core_moves::hold_on_core;
use crate::core::mailbox::NoAnswer;
use crate::error::ShardError;
use crate::region_changes::RegionChanges;
use crate::replica::{Handover, Peer, PeerHistory};
use pinion_capnp::admin::{MoveToCore, RegionInfo};
use pinion_engine::PackedRegion;
use pinion_types::{CoreId, PeerId, Refusal, RegionId};
use std::rc::Rc;
use std::time::Duration;

/// The most checks whether a region that is to move has completed its work, [`DRAIN_WAIT`] apart.
const DRAIN_ATTEMPTS_MAX: usize = 2000;
const DRAIN_WAIT: Duration = Duration::from_millis(1);
/// Flushes before a move, while calls go on. Each writes what has come during the one before.
const FLUSHES_MAX: usize = 3;
/// Bytes of memtables that may be flushed while calls wait.
const LAST_FLUSH_BYTES_MAX: usize = 1 << 20;
/// Bytes of applied entries that a leader takes along for its followers.
const ENTRIES_BYTES_MAX: usize = 4 << 20;
/// How long a region stays on the core that an administrator has chosen.
const HELD_FOR: Duration = Duration::from_hours(1);
/// The answer to an administrator while a region cannot move.
const BUSY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(100) };

/// A region on its way to another core.
struct Departure {
    packed: PackedRegion,
    past: PeerHistory,
    /// `None` if the peer starts again as a follower.
    handover: Option<Handover>,
}

fn stays(peer: &Peer) -> ShardError {
    ShardError::Raft {
        region: peer.id(),
        what: "the region did not become idle, and stays on its core".to_owned(),
    }
}

/// Moves the store's replica of a region for an administrator.
pub(crate) async fn by_hand(
    changes: &RegionChanges,
    call: MoveToCore,
) -> Result<RegionInfo, Refusal> {
    let (MoveToCore { region, core, dry_run }, store) = (call, changes.core.store());
    let last = changes.core.cores() - 1;
    let wrong = match changes.core.router().get(region) {
        _ if usize::from(core.0) > last => {
            Some(format!("store {store} has no core {core}: its last one is {last}"))
        }
        None => Some(format!("store {store} has no replica of region {region}")),
        Some(route) if route.region.start.is_empty() => {
            Some(format!("region {region} is the system region, which stays on core 0"))
        }
        Some(_) => None,
    };
    if let Some(text) = wrong {
        return Err(Refusal::invalid(text));
    }
    let move_out = async move |changes: RegionChanges| {
        let info = changes.core.describe_peer(&*changes.core.peer(region).ok_or(BUSY)?);
        if !dry_run {
            hold_on_core(&changes.core, region, HELD_FOR);
            changes.move_region(region, core).await.map_err(|error| match error {
                ShardError::Engine(pinion_engine::Error::NoSuchRegion { .. })
                | ShardError::Raft { .. } => BUSY,
                error => error.refusal(),
            })?;
        }
        (dry_run || changes.core.core_of(region) == core)
            .then_some(RegionInfo { core, ..info })
            .ok_or(BUSY)
    };
    changes.core.on_core_of(region, move_out).await
}

impl RegionChanges {
    /// Moves a region of this core to another core. If that fails, the region stays here and
    /// serves.
    pub(crate) async fn move_region(&self, id: RegionId, to: CoreId) -> Result<(), ShardError> {
        if to == self.core.id() || self.core.peer(id).is_none() {
            return Ok(());
        }
        self.core.engine().prepare_move(id).await?;
        for _ in 1..FLUSHES_MAX {
            if self
                .core
                .peer(id)
                .is_some_and(|it| it.tree().memtable_bytes() > LAST_FLUSH_BYTES_MAX)
            {
                self.core.engine().flush_region(id).await?;
            }
        }
        self.move_prepared(id, to).await
    }

    /// The same after [`prepare_move`](pinion_engine::Engine::prepare_move).
    pub(crate) async fn move_prepared(&self, id: RegionId, to: CoreId) -> Result<(), ShardError> {
        let Some(peer) = self.core.peer(id) else { return Ok(()) };
        let is_doubted = peer.is_doubted() && !peer.is_uninitialized();
        if peer.is_leaving() || is_doubted || peer.sends_snapshot() || peer.is_merging() {
            return Err(stays(&peer));
        }
        peer.freeze();
        peer.end_deferral();
        self.departures.begin(id);
        // The leader of a hibernating region must wake, so that the new peer hears from it.
        self.core.enqueue(&peer);
        let moved = self.hand_over(&peer, to).await;
        match moved {
            Ok(()) => {
                self.core.regions().set_home(id, to);
                self.departures.leaders.update(|it| it + u64::from(peer.is_leader()));
                // Tasks that still use the peer must not treat the region's absence as an error.
                peer.set_moved();
                peer.abandon(true);
                self.core.regions().remove(id);
                self.core.engine().forget(id);
            }
            // It is not known whether the other core has the region, so it must not serve here. The
            // next start finds out.
            Err(ref error @ ShardError::CoreStopped(_)) => self.core.fail(error),
            Err(_) => {
                peer.resume();
                self.core.enqueue(&peer);
            }
        }
        for message in self.departures.end(id) {
            self.core.work_queue().redeliver(message);
        }
        moved
    }

    async fn hand_over(&self, peer: &Rc<Peer>, to: CoreId) -> Result<(), ShardError> {
        self.wait_for(peer, Peer::has_answered_all).await?;
        if peer.is_leader() && peer.tree().flushed() < peer.applied() {
            // Its heartbeats go on meanwhile.
            self.core.engine().flush_region(peer.id()).await?;
        }
        self.silence(peer).await?;
        self.hand_to(peer, to, None).await
    }

    /// Makes a peer accept no more messages, and waits until it has completed its work. After that,
    /// what the peer has said stays true: it neither votes nor acknowledges entries.
    pub(crate) async fn silence(&self, peer: &Rc<Peer>) -> Result<(), ShardError> {
        peer.silence();
        // No message or tick queues it any more, and one that has just moved in has work.
        self.core.work_queue().enqueue_if_busy(peer);
        self.wait_for(peer, Peer::is_still).await
    }

    async fn wait_for(
        &self,
        peer: &Rc<Peer>,
        is_so: impl Fn(&Peer) -> bool,
    ) -> Result<(), ShardError> {
        let mut attempts = 0;
        while !is_so(peer) {
            attempts += 1;
            if attempts > DRAIN_ATTEMPTS_MAX || peer.is_gone() || self.core.failure().is_some() {
                return Err(stays(peer));
            }
            pinion_runtime::sleep(DRAIN_WAIT).await;
        }
        match peer.is_gone() {
            true => Err(stays(peer)),
            false => Ok(()),
        }
    }

    /// Prepares for a region that a split is about to create on this core. Returns `false` if the
    /// split must not create it here: the store has a peer with the region's data already, from a
    /// snapshot after the split, or this peer was removed.
    ///
    /// A message of the region may have arrived before the split and have created an uninitialized
    /// peer, on any core. That peer is moved here and makes no more promises.
    pub(crate) async fn prepare_child(
        &self,
        region: RegionId,
        own: PeerId,
    ) -> Result<bool, ShardError> {
        if usize::from(self.core.id().0) < self.core.cores() {
            for core in self.core.other_cores() {
                if !self.fetch_uninitialized(core, region).await? {
                    return Ok(false);
                }
            }
        }
        // A peer of the region is being created or deleted on this core.
        while self.core.regions().is_in_transition(region) {
            // A core that has failed does not complete it.
            if self.core.has_failed() {
                return Err(ShardError::CoreStopped(self.core.id()));
            }
            pinion_runtime::sleep(DRAIN_WAIT).await;
        }
        if self.core.regions().is_buried(region, own) {
            return Ok(false);
        }
        let Some(peer) = self.core.peer(region) else { return Ok(true) };
        if !peer.is_uninitialized() {
            return Ok(false);
        }
        self.silence(&peer).await?;
        if !peer.is_uninitialized() {
            peer.resume();
        }
        Ok(peer.is_uninitialized())
    }

    async fn fetch_uninitialized(
        &self,
        core: CoreId,
        region: RegionId,
    ) -> Result<bool, ShardError> {
        let to = self.core.id();
        let given = self.core.call_at_once(core, async move |changes: RegionChanges| {
            changes.give_uninitialized(region, to).await.map_err(|error| error.to_string())
        });
        match given.await {
            Ok(Ok(is_free)) => Ok(is_free),
            Ok(Err(what)) => Err(ShardError::Raft { region, what }),
            Err(_) => Err(ShardError::CoreStopped(core)),
        }
    }

    /// Gives a region whose peer is uninitialized to another core, if it is here. Returns `false`
    /// if the peer has data.
    pub(crate) async fn give_uninitialized(
        &self,
        region: RegionId,
        to: CoreId,
    ) -> Result<bool, ShardError> {
        let mut attempts = 0;
        loop {
            let moved = match self.core.peer(region) {
                Some(peer) if !peer.is_uninitialized() => return Ok(false),
                Some(_) => self.move_region(region, to).await,
                None if !self.may_come(region) => return Ok(true),
                None => Err(ShardError::Raft {
                    region,
                    what: "the region is coming or going".to_owned(),
                }),
            };
            match moved {
                Ok(()) => return Ok(true),
                Err(error) if attempts > DRAIN_ATTEMPTS_MAX => return Err(error),
                // The peer has received a snapshot in the meantime, or was removed.
                Err(_) => attempts += 1,
            }
            pinion_runtime::sleep(DRAIN_WAIT).await;
        }
    }

    /// Whether a peer of the region is being created here, or was found by the start and is not
    /// open yet.
    fn may_come(&self, region: RegionId) -> bool {
        let is_starting = self.core.is_starting();
        let is_at_home = self.core.regions().home(region) == Some(self.core.id());
        self.core.regions().is_in_transition(region) || (is_starting && is_at_home)
    }

    /// Packs a peer that has no work left and gives it to another core. `near` belongs to the core
    /// on which this runs: it takes the region over without a message.
    pub(crate) async fn hand_to(
        &self,
        peer: &Peer,
        to: CoreId,
        near: Option<&Self>,
    ) -> Result<(), ShardError> {
        let engine = self.core.engine();
        if peer.tree().flushed() < peer.applied() {
            engine.flush_region(peer.id()).await?;
        }
        // A core that is gone does not know the cluster's time.
        if near.is_none() {
            peer.stamp();
        }
        let meta = peer.encoded_meta();
        // All that moves must fit into one append.
        let bytes_max = ENTRIES_BYTES_MAX.min(engine.log().append_bytes_max() / 4);
        let index = peer.left_behind_through(engine.log(), bytes_max as u64);
        if let Some(term) = engine.log().term(peer.id(), index) {
            engine.compact_log(peer.id(), index, term, meta.clone());
        }
        // From here on the peer is not driven: nothing that it did would move with it.
        let handover = peer.handover();
        if handover.is_none() && peer.is_leader() {
            return Err(stays(peer));
        }
        peer.pack();
        let packed = engine.pack(peer.id(), meta).await?;
        let is_handed_over = handover.is_some();
        let departure =
            Departure { packed, past: PeerHistory::Until(peer.promised_until()), handover };
        let taken = match near {
            Some(near) if near.core.id() == to => near.move_in(departure).await,
            _ => self.send_packed(departure, to).await,
        };
        // Before the packing, a split or a merge may be the one that holds the region.
        if taken.as_ref().is_err_and(|error| !matches!(error, ShardError::CoreStopped(_))) {
            engine.unpack_refused(peer.id());
        }
        taken?;
        if is_handed_over {
            peer.handed_over();
        }
        Ok(())
    }

    async fn send_packed(&self, departure: Departure, to: CoreId) -> Result<(), ShardError> {
        let region = departure.packed.id();
        let moved = self.core.call_at_once(to, async move |changes: RegionChanges| {
            changes.move_in(departure).await.map_err(|error| match error {
                // This is no refusal: it is not known whether the region is here.
                ShardError::CoreStopped(_) => None,
                error => Some(error.to_string()),
            })
        });
        match moved.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(Some(what))) => Err(ShardError::Raft { region, what }),
            // Nothing was sent, so the region stays here.
            Err(NoAnswer::Stopped) => {
                Err(ShardError::Raft { region, what: format!("core {to} has stopped") })
            }
            Ok(Err(None)) | Err(_) => Err(ShardError::CoreStopped(to)),
        }
    }

    /// Takes over a region that another core has packed. On an error the region stays there, and
    /// nothing of it is here.
    async fn move_in(&self, departure: Departure) -> Result<(), ShardError> {
        let region = departure.packed.id();
        log::debug!("core {}: region {region} moves in", self.core.id());
        let moved = self.unpack(departure).await;
        if moved.is_err() {
            // The log may already say that the region is here, with a later generation than the
            // other core's. The next start would believe it.
            self.core.engine().forget(region);
            if let Err(failed) = self.core.engine().log().sync().await {
                self.core.fail(&failed.into());
                return Err(ShardError::CoreStopped(self.core.id()));
            }
        }
        moved
    }

    async fn unpack(&self, departure: Departure) -> Result<(), ShardError> {
        let Departure { packed, past, handover } = departure;
        let recovered = self.core.engine().unpack(packed).await?;
        let peer = self.recover_peer(recovered, past).await?;
        if let Some(handover) = handover.filter(|_| !peer.is_doubted()) {
            peer.take_over(handover);
        }
        self.core.begin_peer(&peer);
        Ok(())
    }
}
