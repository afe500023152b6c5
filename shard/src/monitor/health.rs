//! The health of the cluster as one store sees it.
//!
//! A store applies the [judgement](pinion_types::health) to its own replicas and to the answers to
//! its [probes](crate::monitor::probes). It needs neither a quorum nor the scheduler for that.
//!
//! Cost: one pass over a core's replicas for each [`CoreHealth::of`]. Calls pay nothing.

use crate::core::Core;
use crate::core::metrics::{Measured, Sample, Samples};
use crate::monitor::Monitor;
use crate::replica::Peer;
use crate::transport::Probed;
use pinion_scheduler::{ClusterView, Rule};
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::health::{Cause, Fault, Judgement, spare_voters};
use pinion_types::region::voters_wanted;
use pinion_types::{PeerRole, Region, StoreId};
use std::collections::BTreeSet;

/// A region without a leader for so many election timeouts has no quorum, even if the stores of
/// its voters answer.
const ELECTIONS_MAX: usize = 10;

/// The regions that have a replica on a core, counted by what is wrong with them.
#[derive(Clone, Copy, Debug, Default)]
struct RegionCounts {
    without_leader: usize,
    without_quorum: usize,
    missing_voters: usize,
    unusable_voters: usize,
    few_voters: usize,
    waiting: usize,
    damaged: usize,
}

/// The findings of the scheduler about all regions of the cluster.
#[derive(Clone, Copy, Debug, Default)]
struct SchedulerCounts {
    defects: usize,
    unmet_rules: usize,
    has_gap: bool,
    without_leader: usize,
}

/// One core's part of [`StoreHealth`].
#[derive(Clone, Debug, Default)]
pub struct CoreHealth {
    stores: usize,
    stores_down: usize,
    /// How many more stores may fail before one of this core's regions stops.
    spare_stores: usize,
    regions: RegionCounts,
    /// Regions that have no quorum without this core.
    dependent: usize,
    reaches_scheduler: bool,
    /// `None` unless the scheduler runs on this core.
    scheduler: Option<SchedulerCounts>,
    shortages: Vec<String>,
    /// What any store finds wrong with this one.
    faults: Vec<Fault>,
}

impl CoreHealth {
    /// Judges the replicas of a core as they are now.
    pub(super) fn of(monitor: &Monitor) -> Self {
        let (probed, known) =
            (monitor.core.transport().reachability().probed(), monitor.core.transport().stores());
        let listed = known.others().into_iter().chain([monitor.core.store()]);
        let stores = listed.filter(|store| !known.has_left(*store)).count();
        let stores_down = probed.judgement().absent.len();
        let faults =
            probed.judgement().faults().filter(|fault| fault.store == monitor.core.store());
        let mut health = Self {
            stores,
            stores_down,
            spare_stores: stores.saturating_sub(stores_down + 1) / 2,
            faults: faults.cloned().collect(),
            reaches_scheduler: probed.reaches_scheduler()
                || monitor.cluster.system_leader().is_some(),
            scheduler: SchedulerCounts::of(monitor),
            shortages: monitor.core.engine().shortages(),
            ..Self::default()
        };
        // An uninitialized peer does not know its region yet, and a removed one no longer does.
        for peer in monitor.core.peers().iter().filter(|peer| peer.has_member(peer.peer().id)) {
            health.count(&monitor.core, &probed, peer);
        }
        health
    }

    fn count(&mut self, core: &Core, probed: &Probed, peer: &Peer) {
        let region = peer.region();
        let is_member = |store| !core.transport().stores().has_left(store);
        let is_up = |store| is_member(store) && !core.transport().reachability().is_down(store);
        let others_suffice =
            region.has_quorum(|voter| voter.store != core.store() && is_up(voter.store));
        let has_majority = match peer.is_mute() {
            true => others_suffice,
            false => region.has_quorum(|voter| is_up(voter.store)),
        };
        let (has_leader, has_quorum) = match peer.is_driven() && !peer.is_silent() {
            true if peer.is_leader() => (true, true),
            true => {
                // A learner never campaigns, so it remembers a leader that is long gone.
                let elections = peer.ticks_without_leader() / core.limits().raft.election_ticks;
                let has_leader = peer.leader().is_some() && elections == 0;
                (has_leader, has_leader || (has_majority && elections < ELECTIONS_MAX))
            }
            // This peer does not listen to its group at present, and would not hear a leader.
            false => (has_majority, has_majority),
        };
        let (all, up) = (voters(&region, |_| true), voters(&region, is_up));
        let wanted = voters_wanted(probed.replicas(), self.stores);
        let has_few = voters(&region, is_member).iter().any(|voters| *voters < wanted);

        let counts = &mut self.regions;
        counts.without_leader += usize::from(!has_leader);
        counts.without_quorum += usize::from(!has_quorum);
        counts.missing_voters += usize::from(up != all);
        counts.few_voters += usize::from(has_few && !has_own_count(&region, probed.rules()));
        counts.waiting += usize::from(peer.is_doubted());
        counts.damaged += usize::from(peer.tree().is_damaged() || peer.is_broken());
        self.dependent += usize::from(!others_suffice);
        let usable = usable_voters(core, probed.judgement(), peer);
        let all = region.peers.iter().filter(|member| member.role != PeerRole::Learner).count();
        counts.unusable_voters += usize::from(usable.len() < all);
        self.spare_stores = self.spare_stores.min(spare_voters(&region, &usable));
    }

    /// Withdraws the findings that hold only while the core runs. The regions that cannot do
    /// without it have stopped; the stores that have the other voters judge the rest.
    pub fn set_stalled(&mut self) {
        self.regions.without_leader = self.dependent;
        self.regions.without_quorum = self.dependent;
        self.reaches_scheduler = false;
        self.scheduler = None;
    }
}

impl SchedulerCounts {
    fn of(monitor: &Monitor) -> Option<Self> {
        monitor
            .cluster
            .coordinator_slot()
            .get()?
            .with_view(|view| Self::of_view(&monitor.core, view))
    }

    fn of_view(core: &Core, view: &ClusterView) -> Self {
        let down =
            view.stores().filter(|there| core.transport().reachability().is_down(there.store));
        let without_leader = down.map(|there| there.leaders).sum();
        Self {
            defects: view.defects().count(),
            unmet_rules: view.unmet_rules().len(),
            has_gap: view.has_gap(),
            without_leader,
        }
    }
}

/// The voters on which a peer's region can count. A follower does not know in which regions a voter
/// is behind, and takes the word of its leader's store for all of them.
fn usable_voters(core: &Core, judgement: &Judgement, peer: &Peer) -> Vec<pinion_types::Peer> {
    let (pending, leader) = (peer.pending(), peer.leader().filter(|_| !peer.is_leader()));
    judgement.usable(&peer.region(), |voter| {
        let is_unsound = || peer.is_doubted() || peer.tree().is_damaged();
        pending.contains(&voter.id)
            || leader.is_some_and(|it| judgement.is_reported(it.store, voter.store, Cause::Behind))
            || core.transport().stores().has_left(voter.store)
            || (voter.id == peer.peer().id && is_unsound())
    })
}

/// The voters on the stores that count, for each half of a joint configuration.
fn voters(region: &Region, counts: impl Fn(StoreId) -> bool) -> [usize; 2] {
    [PeerRole::is_voter_incoming, PeerRole::is_voter_outgoing].map(|votes| {
        region.peers.iter().filter(|peer| votes(peer.role) && counts(peer.store)).count()
    })
}

/// Whether a rule sets the number of a region's voters. The scheduler judges such regions.
fn has_own_count(region: &Region, rules: &[Rule]) -> bool {
    let sets_count = |rule: &&Rule| rule.replicas.or(rule.voters).is_some();
    rules.iter().filter(sets_count).any(|rule| rule.covers(&region.start, &region.end))
}

/// The findings of all cores of a store, in the order of the cores.
#[derive(Clone, Debug)]
pub struct StoreHealth(Vec<CoreHealth>);

impl FromIterator<CoreHealth> for StoreHealth {
    fn from_iter<I: IntoIterator<Item = CoreHealth>>(cores: I) -> Self {
        Self(cores.into_iter().collect())
    }
}

impl StoreHealth {
    /// A sentence for each reason why the cluster cannot serve every call. Empty if the system
    /// region and all regions of this store have a quorum.
    pub fn outages(&self) -> Vec<String> {
        let stopped = self.sum(|core| core.regions.without_quorum);
        let regions = (stopped > 0).then(|| format!("regions without a quorum: {stopped}"));
        let system = (!self.reaches_scheduler())
            .then(|| "no leader of the system region answers".to_owned());
        regions.into_iter().chain(system).collect()
    }

    /// Whether most stores, counting this one, answer its probes.
    pub fn hears_majority(&self) -> bool {
        self.0.first().is_some_and(|core| 2 * core.stores_down < core.stores)
    }

    /// A sentence for each fault of this store for which callers should go elsewhere.
    pub fn unreadiness(&self) -> Vec<String> {
        let faults =
            self.faults().filter(|it| matches!(it.cause, Cause::Disk | Cause::Certificate));
        faults.map(Fault::to_string).collect()
    }

    fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.0.first().into_iter().flat_map(|core| &core.faults)
    }

    /// The gauges of the whole store. They are the same series whatever happens.
    pub fn samples(&self) -> Vec<Sample> {
        let mut samples = Samples::default();
        self.add_stores(&mut samples);
        self.add_regions(&mut samples);
        self.add_scheduler(&mut samples);
        samples.0
    }

    fn add_stores(&self, samples: &mut Samples) {
        // Core 0 runs the probes.
        let (stores, down) = self.0.first().map_or((0, 0), |core| (core.stores, core.stores_down));
        samples.level("stores", "Stores that belong to the cluster", stores);
        samples.level("stores_down", "Stores that do not answer this one", down);
        let spare = self.0.iter().map(|core| match core.regions.without_leader {
            0 => core.spare_stores,
            _ => 0,
        });
        let help = "How many more stores may fail before a region of this store stops";
        samples.level("stores_that_may_be_lost", help, spare.min().unwrap_or(0));
        let shortages: BTreeSet<_> = self.0.iter().flat_map(|core| &core.shortages).cold_collect();
        let help = "Shortages of this store, such as of disk space or file descriptors";
        samples.level("shortages", help, shortages.len());
        for cause in Cause::ALL {
            let is_found = self.faults().any(|fault| fault.cause == cause);
            samples.0.push(Sample {
                name: "store_fault",
                help: "1 while regions cannot count on this store, by cause",
                label: Some(("cause", cause.name())),
                value: Measured::Level(f64::from(u8::from(is_found))),
            });
        }
    }

    fn add_regions(&self, samples: &mut Samples) {
        let mut add = |name, help, count: fn(&RegionCounts) -> usize| {
            samples.level(name, help, self.sum(|core| count(&core.regions)));
        };
        let help = "Regions of this store that have no leader";
        add("regions_without_leader", help, |regions| regions.without_leader);
        let help = "Regions of this store that cannot elect a leader";
        add("regions_without_quorum", help, |regions| regions.without_quorum);
        let help = "Regions of this store with a voter on a store that is down or has left";
        add("regions_with_missing_voters", help, |regions| regions.missing_voters);
        let help = "Regions of this store with a voter that they cannot count on, for any cause";
        add("regions_with_unusable_voters", help, |regions| regions.unusable_voters);
        let help = "Regions of this store with fewer voters than the setting replicas asks for";
        add("regions_with_few_voters", help, |regions| regions.few_voters);
        let help = "Replicas of this store that may have lost writes";
        add("regions_that_wait_for_all_voters", help, |regions| regions.waiting);
        let help = "Replicas of this store with damaged files";
        add("regions_with_damaged_files", help, |regions| regions.damaged);
    }

    fn add_scheduler(&self, samples: &mut Samples) {
        let help = "1 if the leader of the system region answers this store and has a quorum";
        samples.level("scheduler_reachable", help, self.reaches_scheduler().into());
        let own = self.0.iter().find_map(|core| core.scheduler);
        samples.level(
            "scheduler_running",
            "1 if this store is the scheduler",
            own.is_some().into(),
        );
        let own = own.unwrap_or_default();
        let help = "Regions that wait for a repair of their placement; 0 on other stores";
        samples.level("scheduler_regions_with_defects", help, own.defects);
        let help = "Regions whose last leader is on a store that is down; 0 on other stores";
        samples.level("scheduler_regions_without_leader", help, own.without_leader);
        let help = "1 if no leader has reported the region of some keys; 0 on other stores";
        samples.level("scheduler_lacks_regions", help, own.has_gap.into());
        let help = "Placement rules that the stores cannot meet; 0 on other stores";
        samples.level("scheduler_unmet_rules", help, own.unmet_rules);
    }

    fn reaches_scheduler(&self) -> bool {
        self.0.first().is_some_and(|core| core.reaches_scheduler)
    }

    fn sum(&self, count: impl Fn(&CoreHealth) -> usize) -> usize {
        self.0.iter().map(count).sum()
    }
}
