//! Reporting the positions of this store's logs to the other stores, and noticing a store that has
//! lost part of its log.
//!
//! Core 0 reports the positions to every other store at the start, and then once a second while the
//! store is written to. The store sends no other message to a store that does not know of this
//! start yet. Otherwise that store could rely on a peer that has forgotten what it promised.
//!
//! If a store learns that it has lost part of its log, it doubts all its peers. Doubted peers are
//! silent. The leaders of their regions replace them by new peers, which have promised nothing. The
//! store may also have forgotten whole peers: it does not create peers with lower ids than those
//! that are new now, but reports them, so that they are replaced too.
//!
//! If a region has no leader without its doubted peers, [`recovery`](crate::repair::recovery)
//! takes over. That includes regions whose only voter is on this store.

use crate::core::Core;
use crate::core::mailbox::NoAnswer;
use crate::error::ShardError;
use crate::records::log_positions::{Doubts, LogPositions};
use crate::repair::Repairer;
use crate::repair::state::PEERS_UNKNOWN;
use crate::transport::Dialer;
use pinion_capnp::admin::{Introduce, Introduced};
use pinion_runtime::fs;
use pinion_types::incarnation::{Incarnations, ReportedPosition};
use pinion_types::{
    CoreId, PeerChange, PeerChangeKind, PeerId, PeerRole, Refusal, RegionId, StoreId,
};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How often progress is reported to the other stores.
const TELL_EVERY: Duration = Duration::from_secs(1);
/// How often the progress of the other stores' logs is saved. A new incarnation of a store is saved
/// at once. Each time costs two syncs, which delay the writes of all regions.
const KEEP_EVERY: Duration = Duration::from_secs(10);
/// How long to wait before a store that did not answer is tried again: at first, and at most. Until
/// it answers it is sent no messages.
const TRY_AFTER: Duration = Duration::from_millis(20);
const TRY_AFTER_MAX: Duration = Duration::from_millis(300);

/// A store that has lost part of its log goes on with incarnation numbers that are higher by this.
/// Stores that remember an incarnation that it has forgotten then do not mistake a later one for
/// it.
const FORGOTTEN_INCARNATIONS: u64 = 1 << 32;

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join("positions")
}

/// Fails if a core that `is_checked` has lost the whole log that it had at the last start. A new
/// log in its place would make strays of its regions. Core 0 is checked by the store's identity.
pub async fn check_logs_exist(
    data_dir: &Path,
    is_checked: &dyn Fn(CoreId) -> bool,
) -> Result<(), pinion_engine::Error> {
    let cores = recorded(data_dir).await.ok().flatten().map_or(0, |positions| positions.len());
    for core in (0..=u16::MAX).take(cores).skip(1).map(CoreId).filter(|core| is_checked(*core)) {
        let log = pinion_engine::core_directory(data_dir, core).join("log");
        let files = match fs::read_dir(&log).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            files => files.map_err(|source| pinion_engine::Error::io(&log, source))?,
        };
        if !files.iter().any(|it| Path::new(&it.name).extension().is_some_and(|end| end == "log")) {
            return Err(pinion_engine::Error::LogMissing(log));
        }
    }
    Ok(())
}

/// The positions of the logs as they were last saved. `None` if the file is missing or damaged.
#[pinion_runtime::compiled_once(?Send)]
pub async fn recorded(data_dir: &Path) -> Result<Option<Vec<u64>>, pinion_engine::Error> {
    let path = file(data_dir);
    match fs::read(&path).await {
        Ok(bytes) => {
            let present = LogPositions::decode(&bytes).and_then(|kept| kept.incarnations.present());
            Ok(present.map(|told| told.incarnation.positions))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(pinion_engine::Error::io(&path, source)),
    }
}

/// Whether a log ends before its saved position, or no position is saved. `found` are the positions
/// that a start has found.
pub(crate) async fn may_be_behind(
    data_dir: &Path,
    found: &[u64],
) -> Result<bool, pinion_engine::Error> {
    let Some(recorded) = recorded(data_dir).await? else { return Ok(true) };
    let behind = recorded.iter().zip(found).position(|(recorded, found)| found < recorded);
    if let Some(core) = behind {
        log::warn!("the log of core {core} has lost writes: it was longer before this start");
    }
    Ok(behind.is_some())
}

/// Saves the positions when the store stops, so that the next start notices a log that is shorter.
/// Waits so long for the other cores. Does nothing but on core 0.
pub(crate) async fn save_at_stop(repairer: &Repairer, within: Duration) {
    if repairer.core.id() == CoreId(0) {
        pinion_runtime::time::timeout(within, repairer.look_at_own_logs()).await;
        repairer.core.repair().positions().update(|_| true);
        repairer.keep_positions().await;
    }
}

/// Begins an incarnation of a store that has so many cores. `found` are the positions of its logs,
/// as the start has found them. What is returned is durable.
pub(crate) async fn begin_incarnation(
    data_dir: &Path,
    found: Vec<u64>,
    cores: usize,
) -> Result<LogPositions, ShardError> {
    let path = file(data_dir);
    let before = match fs::read(&path).await {
        Ok(bytes) => LogPositions::decode(&bytes).unwrap_or_else(|| {
            // The other stores will not find what they remember in the new list. They will report
            // that this store has lost part of its log, which may be true.
            log::warn!("{} is damaged; the other stores judge this one anew", path.display());
            LogPositions::default()
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => LogPositions::default(),
        Err(source) => return Err(pinion_engine::Error::io(&path, source).into()),
    };
    let mut kept = before.clone();
    kept.incarnations.begin(pinion_runtime::random_u64(), found, cores);
    // A log that goes without a record would count as lost.
    let keeps_logs = before
        .incarnations
        .list
        .last()
        .is_some_and(|incarnation| incarnation.positions.len() <= cores);
    match write(data_dir, &kept).await {
        Ok(()) => Ok(kept),
        // The positions of the incarnation before only grow, so what was reported of it stays true.
        Err(error) if error.is_disk_full() && keeps_logs => {
            log::warn!("this start is not recorded: {error}");
            Ok(before)
        }
        Err(error) => Err(error.into()),
    }
}

async fn write(data_dir: &Path, kept: &LogPositions) -> Result<(), pinion_engine::Error> {
    let path = file(data_dir);
    let written = fs::write_atomically(&path, &kept.encode()).await;
    written.map_err(|source| pinion_engine::Error::io(&path, source))
}

/// What core 0 needs to know of each core.
struct LogState {
    /// The last durable group of its log.
    position: u64,
    /// Peers that are doubted, as in [`Doubts`].
    doubted: Vec<(RegionId, PeerId)>,
    /// Peers that wait to be replaced: they are silent, or forgotten.
    to_replace: Vec<PeerId>,
}

impl Repairer {
    /// Reports the positions of this store's logs to the other stores until the store stops. Runs
    /// on core 0.
    pub(crate) async fn tell_positions(self) {
        let mut told = Vec::new();
        loop {
            for store in self.core.transport().stores().others() {
                if !told.contains(&store) {
                    told.push(store);
                    pinion_runtime::spawn(self.clone().keep_telling(store));
                }
            }
            self.core.transport().stores().until_added().await;
        }
    }

    /// Keeps the positions of this store's logs up to date. Runs on core 0.
    pub(crate) async fn track_positions(self) {
        let mut saved_at = pinion_runtime::now();
        loop {
            self.learn_new_ids().await;
            let is_urgent = self.look_at_own_logs().await;
            if is_urgent || saved_at.elapsed() >= KEEP_EVERY {
                saved_at = pinion_runtime::now();
                self.keep_positions().await;
            }
            pinion_runtime::pause(TELL_EVERY).await;
        }
    }

    async fn keep_telling(self, store: StoreId) {
        let (mut client, mut told, mut wait) = (None, None, TRY_AFTER);
        while !self.core.shutdown().is_stopping() {
            let present = self.introduction(store);
            if self.core.repair().positions().take_restart(store) {
                told = None;
            }
            if told.as_ref() == Some(&present) {
                pinion_runtime::pause(TELL_EVERY).await;
                continue;
            }
            let asked = async {
                if client.is_none() {
                    client = Some(Dialer::new(self.core.transport(), store).admin().await?);
                }
                client.as_ref().expect("a client was just put there").ask(&present).await
            };
            match asked.await {
                Ok(Introduced::Whole) => {
                    wait = TRY_AFTER;
                    told = Some(present);
                    self.core.transport().set_introduced(store);
                    pinion_runtime::pause(TELL_EVERY).await;
                }
                Ok(Introduced::WentBack(remembered)) => {
                    self.doubt_own_logs(store, &remembered).await;
                    pinion_runtime::sleep(TRY_AFTER).await;
                }
                Err(_) => {
                    client = None;
                    pinion_runtime::sleep(wait).await;
                    wait = (2 * wait).min(TRY_AFTER_MAX);
                }
            }
        }
    }

    fn introduction(&self, to: StoreId) -> Introduce {
        let positions = self.core.repair().positions().get();
        Introduce {
            cluster: self.core.cluster_id(),
            to,
            store: self.core.store(),
            incarnations: positions.incarnations.clone(),
            doubted: self.core.repair().positions().peers_to_replace(),
        }
    }

    /// Refuses a call that is meant for another store, which had this address before.
    pub(crate) fn check_receiver(&self, cluster: u64, to: StoreId) -> Result<(), Refusal> {
        match (cluster, to) == (self.core.cluster_id(), self.core.store()) {
            true => Ok(()),
            false => Err(Refusal::invalid(format!(
                "this is store {} of cluster {:016x}",
                self.core.store(),
                self.core.cluster_id()
            ))),
        }
    }

    /// Updates the positions of this store's logs and the lists of doubted peers. Returns whether
    /// the lists have changed.
    pub(super) async fn look_at_own_logs(&self) -> bool {
        let (mut positions, mut doubted, mut to_replace) = (Vec::new(), Vec::new(), Vec::new());
        for core in self.core.all_cores() {
            let state = self.core.call(core, async |repairer: Repairer| repairer.log_state()).await;
            let Ok(state) = state else { return false };
            positions.push(state.position);
            doubted.extend(state.doubted);
            to_replace.extend(state.to_replace);
        }
        self.core.repair().positions().set_peers_to_replace(to_replace);
        self.core.repair().positions().update(|kept| {
            if let Some(present) = kept.incarnations.list.last_mut() {
                present.positions = positions;
            }
            std::mem::replace(&mut kept.doubts.peers, doubted) != kept.doubts.peers
        })
    }

    fn log_state(&self) -> LogState {
        let mut state = LogState {
            position: self.core.engine().log().durable_through(),
            doubted: Vec::new(),
            to_replace: self.core.repair().doubts().forgotten(),
        };
        let own = self.core.repair().doubts().reported_by(self.core.store());
        // A doubted peer is awake, but a peer with doubted members may be hibernating.
        let peers = if own.is_empty() { self.core.regions().awake() } else { self.core.peers() };
        for peer in peers {
            let (region, id) = (peer.id(), peer.peer().id);
            // The next start finds out again whether entries are damaged.
            if peer.is_doubted()
                && (!peer.is_lacking() || self.core.repair().doubts().is_listed(region, id))
            {
                state.doubted.push((region, id));
            }
            if peer.is_mute() {
                state.to_replace.push(id);
            }
            let known = peer.region();
            let on_others = known.peers.iter().filter(|member| own.contains(&member.id));
            state.doubted.extend(on_others.map(|member| (region, member.id)));
        }
        state
    }

    /// If the store may have forgotten peers, learns which ids are new.
    async fn learn_new_ids(&self) {
        if self.core.repair().positions().get().doubts.forgotten_below != PEERS_UNKNOWN {
            return;
        }
        if let Ok(first) = self.cluster.allocate_ids(1).await {
            self.core.repair().positions().update(|kept| {
                kept.doubts.forgotten_below = PeerId(first);
                true
            });
            self.core.tell_all(move |core: &Core| {
                core.repair().doubts().set_first_new(PeerId(first));
                for peer in core.peers() {
                    if peer.is_uninitialized() && peer.peer().id.0 >= first {
                        peer.trust_again();
                    }
                }
            });
        }
    }

    /// Writes the file `positions` if something has changed. When this returns, the file has
    /// everything that was known when it was called.
    pub(super) async fn keep_positions(&self) {
        let data_dir = &self.core.engine().options().data_dir;
        let saving = self.core.repair().positions().save(async |kept| write(data_dir, kept).await);
        if let Err(error) = saving.await {
            log::warn!("the positions of the other stores' logs cannot be saved: {error}");
        }
    }

    /// Another store remembers more of this store's logs than there is.
    async fn doubt_own_logs(&self, by: StoreId, remembered: &ReportedPosition) {
        if self.core.repair().positions().get().incarnations.hold(remembered) {
            // Another store has said so before.
            return;
        }
        log::error!(
            "this store has lost part of its log: store {by} remembers more of it. Its regions are \
             filled again from the other stores"
        );
        let mut peers = Vec::new();
        for core in self.core.all_cores() {
            match self.core.call(core, async |repairer: Repairer| repairer.doubt_peers()).await {
                Ok(doubted) => peers.extend(doubted),
                // The store stops. The next start is told the same.
                Err(_) => return,
            }
        }
        let doubts = Doubts { peers, forgotten_below: PEERS_UNKNOWN };
        let all = doubts.clone();
        self.core.tell_all(move |core: &Core| core.repair().doubts().set_doubts(all.clone()));
        self.core.repair().positions().update(|kept| {
            kept.doubts = doubts;
            // The other stores' memory of earlier incarnations proves nothing any more, so the list
            // starts again behind them.
            let present = kept.incarnations.list.pop().unwrap_or_default();
            let after = kept.incarnations.first + kept.incarnations.list.len() as u64;
            let first = after.max(remembered.number + 1) + FORGOTTEN_INCARNATIONS;
            kept.incarnations = Incarnations { first, list: vec![present] };
            true
        });
        self.keep_positions().await;
    }

    /// Doubts the peers of this core. Returns what [`Doubts`] has of them.
    fn doubt_peers(&self) -> Vec<(RegionId, PeerId)> {
        let mut doubted = Vec::new();
        for peer in self.core.peers() {
            let (region, own) = (peer.region().clone(), peer.peer().id);
            let is_other_voter =
                |member: &pinion_types::Peer| member.id != own && member.role != PeerRole::Learner;
            doubted.push((peer.id(), own));
            if !region.peers.iter().any(is_other_voter) {
                let others = region.peers.iter().filter(|member| member.id != own);
                doubted.extend(others.map(|member| (peer.id(), member.id)));
            }
        }
        self.core
            .repair()
            .doubts()
            .set_doubts(Doubts { peers: doubted.clone(), forgotten_below: PEERS_UNKNOWN });
        for peer in self.core.peers() {
            self.core.repair().doubts().doubt_again(&peer);
        }
        doubted
    }

    /// Removes doubted peers from the regions that this core leads. The replica checker then
    /// creates new peers on their stores.
    pub(crate) async fn remove_doubted_peers(&self) {
        let doubted = self.core.repair().doubts().all_reported();
        if doubted.is_empty() {
            return;
        }
        for peer in self.core.peers().into_iter().filter(|peer| peer.serves() && !peer.is_joint()) {
            let members = peer.region().peers.clone();
            for member in members.iter().filter(|member| doubted.contains(&member.id)) {
                let change = |kind| [PeerChange { store: member.store, kind }];
                let removed =
                    self.cluster.change_members(peer.id(), &change(PeerChangeKind::Remove)).await;
                if removed.is_ok() && self.core.limits().replicas == 0 {
                    // Nobody else would create the new peer.
                    let kind = match member.role {
                        PeerRole::Learner => PeerChangeKind::AddLearner,
                        _ => PeerChangeKind::AddVoter,
                    };
                    let (repairer, region, change) = (self.clone(), peer.id(), change(kind));
                    pinion_runtime::spawn(async move {
                        if let Err(error) = repairer.cluster.change_members(region, &change).await {
                            log::warn!(
                                "region {region} has a peer less, add one by `pinion cluster`: \
                                 {error}"
                            );
                        }
                    });
                }
                match removed {
                    Ok(()) => log::info!(
                        "region {}: peer {} on store {} lost data, and is replaced",
                        peer.id(),
                        member.id,
                        member.store
                    ),
                    Err(error) => log::debug!(
                        "region {}: peer {} lost data and stays: {error}",
                        peer.id(),
                        member.id
                    ),
                }
            }
        }
    }

    /// Another store reports the positions of its logs. Returns [`Introduced::WentBack`] if this
    /// store remembers more.
    pub(crate) async fn hear_positions(&self, call: Introduce) -> Result<Introduced, Refusal> {
        let heard = async move |repairer: Repairer| repairer.hear_positions_here(call).await;
        self.core.call(CoreId(0), heard).await.map_err(NoAnswer::for_read)
    }

    async fn hear_positions_here(&self, call: Introduce) -> Introduced {
        let Introduce { store, incarnations, doubted, .. } = call;
        let remembered = self.core.repair().positions().get().of(store).cloned();
        if let Some(remembered) = &remembered
            && !incarnations.hold(remembered)
        {
            log::warn!("store {store} has lost part of its log, and is told so");
            return Introduced::WentBack(remembered.clone());
        }
        let Some(told) = incarnations.present() else { return Introduced::Whole };
        let is_new_incarnation =
            remembered.is_none_or(|before| before.incarnation.id != told.incarnation.id);
        self.core.repair().positions().update(|kept| kept.remember(store, told));
        if is_new_incarnation {
            self.core.repair().positions().note_restart(store);
        }
        if is_new_incarnation || self.core.repair().positions().is_saving() {
            // This must be on disk before the other store serves, so that it is noticed if that
            // store goes back to an earlier state.
            self.keep_positions().await;
        }
        self.core.tell_all(move |core: &Core| {
            core.repair().doubts().set_reported(store, doubted.clone());
            // In a rolling restart, regions soon need the restarted store for their quorum.
            if is_new_incarnation {
                core.transport().links().reset_backoff(store);
            }
        });
        Introduced::Whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim::{self, DiskError, Failing};

    #[test]
    fn a_failed_read_of_the_positions_is_not_taken_for_their_loss() {
        sim::run(sim::Config::new(1), |simulation| {
            let host = simulation.driver();
            simulation.block_on(async {
                let data_dir = Path::new("/store");
                fs::create_dir_all(data_dir).await.unwrap();
                assert!(may_be_behind(data_dir, &[7]).await.unwrap());
                begin_incarnation(data_dir, vec![7], 1).await.unwrap();
                assert!(!may_be_behind(data_dir, &[7]).await.unwrap());
                host.fail_io(Failing::From(host.io_count()), DiskError::Io);
                assert!(may_be_behind(data_dir, &[7]).await.is_err());
            });
        });
    }
}
