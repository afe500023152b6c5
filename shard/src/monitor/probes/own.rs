//! The faults that a store finds in itself, and in the voters of the regions that it leads.
//!
//! Cost: once a second, a pass over the peers that are awake. The voters of a hibernating leader
//! are up to date, unless their store sends no heartbeats.

use super::pulse::Pulse;
use crate::core::Core;
use crate::monitor::Monitor;
use crate::replica::Peer;
use crate::transport::PROBE_EVERY;
use pinion_runtime::{Instant, now, pause, spawn};
use pinion_security::Gate;
use pinion_types::health::{Cause, Fault};
use pinion_types::small_map::{SmallMap, SmallSet};
use pinion_types::{CoreId, PeerRole, RegionId, StoreId};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// A disk hangs if a write takes so long. Too short: a busy disk costs its store all its leaders.
/// Too long: the regions that it leads wait.
pub(super) const HANGS_AFTER: Duration = Duration::from_secs(10);
/// A core has stalled if it takes so long to answer.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// For each store, how many of its voters are behind, and the region of one of them.
type LaggingVoters = SmallMap<StoreId, (usize, RegionId)>;

/// What a core has found in its last look.
#[derive(Default)]
struct CoreFindings {
    log_hangs: bool,
    is_full: bool,
    /// The files that it has lost and cannot restore.
    loss: Option<String>,
    /// The last durable group of its log.
    durable: u64,
    behind: LaggingVoters,
    /// The stores with which it would have to elect leaders, and that are too far away for that.
    far: SmallSet<StoreId>,
}

#[derive(Default)]
struct CoreState {
    look: CoreFindings,
    /// The look before. Each election and each split makes voters pending for a moment.
    was_behind: LaggingVoters,
    /// Since when the core owes an answer.
    asked: Option<Instant>,
}

/// Watches the cores and the disk of a store, from core 0.
pub(super) struct OwnFaults {
    monitor: Monitor,
    cores: RefCell<SmallMap<CoreId, CoreState>>,
    pulse: Pulse,
    /// The store's own faults that were logged last.
    logged: RefCell<Vec<Fault>>,
}

impl OwnFaults {
    pub(super) fn watch(monitor: &Monitor) -> Rc<Self> {
        let (cores, pulse, logged) = Default::default();
        let own = Rc::new(Self { monitor: monitor.clone(), cores, pulse, logged });
        for core in monitor.core.all_cores() {
            spawn(own.clone().watch_core(core));
        }
        let watcher = own.clone();
        spawn(async move {
            let written = || watcher.cores.borrow().values().map(|core| core.look.durable).sum();
            watcher.pulse.run(&watcher.monitor.core, written).await;
        });
        own
    }

    async fn watch_core(self: Rc<Self>, core: CoreId) {
        while !self.monitor.core.shutdown().is_ending() {
            self.cores.borrow_mut().entry(core).or_default().asked.get_or_insert_with(now);
            if let Ok(look) = self.monitor.core.call(core, async |core: Core| look(&core)).await {
                let mut cores = self.cores.borrow_mut();
                let was_behind = cores.remove(&core).unwrap_or_default().look.behind;
                cores.insert(core, CoreState { look, was_behind, asked: None });
            }
            pause(PROBE_EVERY).await;
        }
    }

    /// The faults as of the last looks.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let mut behind = LaggingVoters::new();
        for CoreState { look, was_behind, .. } in self.cores.borrow().values() {
            let lasting = look.behind.iter().filter(|(store, _)| was_behind.contains_key(store));
            for (store, (regions, first)) in lasting {
                behind.entry(*store).or_insert((0, *first)).0 += regions;
            }
        }
        let mut faults = self.of_this_store();
        self.log(&faults);
        let of_store = |(store, (regions, first))| Fault::behind(store, regions, first);
        faults.extend(behind.into_iter().map(of_store));
        let cores = self.cores.borrow();
        let far: SmallSet<_> = cores.values().flat_map(|core| &core.look.far).collect();
        let what = format!(
            "its round trip from store {} is too long for elections",
            self.monitor.core.store()
        );
        faults.extend(far.into_iter().map(|store| Fault::new(*store, Cause::Unreachable, &what)));
        faults
    }

    fn of_this_store(&self) -> Vec<Fault> {
        let cores = self.cores.borrow();
        let hangs = self.pulse.hangs() || cores.values().any(|core| core.look.log_hangs);
        let disk = match hangs {
            true => Some(format!("its disk has not finished a write for {HANGS_AFTER:?} or more")),
            false => self.pulse.error().map(|error| format!("its disk fails writes: {error}")),
        };
        let is_full = !hangs && cores.values().any(|core| core.look.is_full);
        let is_stalled =
            |core: &CoreState| core.asked.is_some_and(|at| at.elapsed() > STALLED_AFTER);
        let stalled = cores.iter().find(|(_, state)| is_stalled(state));
        let found = [
            (Cause::Disk, disk),
            (Cause::DiskFull, is_full.then(|| "it has no room for writes".to_owned())),
            (Cause::Files, cores.values().find_map(|core| core.look.loss.clone())),
            (Cause::Core, stalled.map(|(core, _)| format!("its core {core} does not answer"))),
            (Cause::Certificate, self.monitor.core.gate().and_then(Gate::unfit)),
        ];
        let fault = |(cause, what): (_, Option<_>)| {
            Some(Fault::new(self.monitor.core.store(), cause, what?))
        };
        found.into_iter().filter_map(fault).collect()
    }

    /// Logs the changes of the faults that no other part of the store logs.
    fn log(&self, faults: &[Fault]) {
        let is_logged = |fault: &&Fault| matches!(fault.cause, Cause::Disk | Cause::Core);
        let faults: Vec<Fault> = faults.iter().filter(is_logged).cloned().collect();
        let before = self.logged.replace(faults.clone());
        for fault in faults.iter().filter(|fault| !before.contains(fault)) {
            log::error!("{fault}");
        }
        for fault in before.iter().filter(|fault| !faults.contains(fault)) {
            log::info!("this is over: {fault}");
        }
    }
}

fn look(core: &Core) -> CoreFindings {
    let (log, mut behind) = (core.engine().log(), LaggingVoters::new());
    let reachability = core.transport().reachability();
    let is_mute = |store: &StoreId| *store != core.store() && !reachability.is_live(*store);
    let answers_only = reachability.probed().judgement().reports.keys().any(is_mute);
    for peer in if answers_only { core.peers() } else { core.regions().awake() } {
        let (pending, region) = (peer.pending(), peer.region());
        let voters = region.peers.iter().filter(|member| member.role != PeerRole::Learner);
        for voter in voters.filter(|voter| pending.contains(&voter.id)) {
            behind.entry(voter.store).or_insert((0, region.id)).0 += 1;
        }
    }
    CoreFindings {
        log_hangs: log.write_time().is_some_and(|time| time >= HANGS_AFTER),
        is_full: core.engine().lacks_space(),
        loss: core.repair().files().fault(),
        durable: log.durable_through(),
        behind,
        far: far_voters(core),
    }
}

/// A new leader steps down unless it hears from a quorum within an election timeout.
fn far_voters(core: &Core) -> SmallSet<StoreId> {
    let (raft, reachability) = (core.limits().raft, core.transport().reachability());
    let timeout = raft.tick.saturating_mul(u32::try_from(raft.election_ticks).unwrap_or(u32::MAX));
    let votes = |peer: &Peer, store| {
        peer.region().peer_on(store).is_some_and(|member| member.role != PeerRole::Learner)
    };
    let is_fellow = |store: &StoreId| {
        core.peers().iter().any(|peer| votes(peer, *store) && votes(peer, core.store()))
    };
    reachability.probed().farther_than(timeout * 2 / 3).filter(is_fellow).collect()
}
