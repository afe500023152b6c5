//! Judges the health of a cluster, for `pinion cluster status` and the live view.

pub mod clocks;
mod formats;
pub mod gc_holders;
mod lag;
mod lease_reads;
mod lines;
mod maintenance;
pub mod restores;
mod security;
mod seen;

pub use seen::Seen;

use pinion_capnp::admin::GcHolder;
use pinion_client::{
    ClockReport, Cluster, RegionInfo, RuleCheck, SchedulerState, UnmetRule, Verdict,
};
use pinion_console::text;
use pinion_runtime::{compiled_once, time};
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::region::voters_wanted;
use pinion_types::{PeerRole, Region};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the scheduler may take to answer at least, also in the last look before the timeout.
const SCHEDULER_MIN: Duration = Duration::from_secs(1);

/// The state of a cluster.
pub struct Health {
    /// The cluster's id.
    pub cluster: u64,
    /// The number of stores that have not left.
    pub stores: usize,
    /// The stores that do not answer.
    pub down: Vec<u64>,
    /// Stores that have left the cluster. Regions may still have voters there.
    left: Vec<u64>,
    /// All regions that the stores report.
    pub regions: Vec<RegionInfo>,
    /// The replicas of each region that the stores are set to keep.
    pub replicas: u16,
    voters: usize,
    /// Regions without a leader.
    pub leaderless: Vec<u64>,
    /// Regions that wait for voters.
    pub waiting: Vec<u64>,
    /// Regions with damaged data.
    pub damaged: Vec<u64>,
    /// Regions with too few voters.
    pub few: Vec<u64>,
    /// The placement rules that cannot be met.
    pub unmet_rules: Vec<UnmetRule>,
    /// Regions that are still on their way to the placement that their rule asks for.
    pub adapting: Vec<u64>,
    /// Ranges of keys that no store in reach has.
    pub missing: Vec<(String, String)>,
    /// The faults that the stores report.
    pub verdict: Verdict,
    /// The state of the stores' clocks.
    pub clocks: ClockReport,
    /// The state of TLS and certificates.
    pub security: security::Security,
    /// The state of the stores' maintenance.
    pub maintenance: maintenance::Maintenance,
    /// The stores that answer reads without asking a quorum.
    pub lease_reads: Vec<u64>,
    /// The records of the unfinished restores.
    pub restores: Vec<String>,
    /// Those who have held garbage collection back for long.
    pub gc_holders: Vec<GcHolder>,
    /// What the scheduler says. `None` if it cannot be reached.
    pub scheduler: Option<SchedulerState>,
}

impl Health {
    /// Asks all stores and the scheduler.
    #[compiled_once(?Send)]
    pub async fn of(cluster: &Cluster, timeout: Duration) -> anyhow::Result<Self> {
        let timeout = timeout.max(SCHEDULER_MIN);
        let (stores, regions, check, scheduler, clocks, restores, holders) = futures_util::join!(
            Seen::all(cluster),
            cluster.regions(),
            time::timeout(timeout, cluster.rule_check()),
            time::timeout(timeout, cluster.scheduler()),
            time::timeout(timeout, cluster.clock_report()),
            time::timeout(timeout, cluster.unfinished_restores()),
            time::timeout(timeout, cluster.gc_holders()),
        );
        let (left, stores): (Vec<_>, Vec<_>) = stores?.into_iter().partition(Seen::has_left);
        let present = stores.iter().filter(|seen| seen.info.is_some());
        let present: Vec<_> = present.map(|seen| seen.record.id).collect();
        let regions = lag::confirmed(cluster, regions?, &present).await?;
        let left: Vec<u64> = left.iter().map(|seen| seen.record.id.0).collect();
        let ids = |is_so: &dyn Fn(&&RegionInfo) -> bool| -> Vec<u64> {
            regions.iter().filter(is_so).map(|info| info.region.id.0).collect()
        };
        // The stores of a cluster are to agree; where they do not, the most counts.
        let wanted =
            stores.iter().filter_map(|seen| seen.info.as_ref()).map(|info| info.replicas).max();
        let replicas = wanted.unwrap_or_default();
        let wanted = voters_wanted(usize::from(replicas), stores.len());
        let down = stores.iter().filter(|seen| seen.info.is_none());
        let check = check.and_then(Result::ok);
        let scheduler = scheduler.and_then(Result::ok).filter(|_| check.is_some());
        let check = check.unwrap_or_default();
        let ranges: Vec<&Region> = regions.iter().map(|info| &info.region).collect();
        // If all stores answer, a region is missing only while it moves between two cores.
        let all_answer = left.is_empty() && down.clone().next().is_none();
        // Where a rule has numbers of its own, the scheduler judges.
        let has_own = |region: &Region| {
            let mut counted =
                check.rules.iter().filter(|rule| rule.replicas.is_some() || rule.voters.is_some());
            counted.any(|rule| rule.covers(&region.start, &region.end))
        };
        let (verdict, security, maintenance, lease_reads) = futures_util::join!(
            cluster.judge_health(&present, &regions),
            security::Security::of(cluster, &stores),
            maintenance::Maintenance::of(cluster, &stores),
            lease_reads::stores(cluster, &stores),
        );
        Ok(Self {
            cluster: cluster.id(),
            stores: stores.len(),
            down: down.map(|seen| seen.record.id.0).collect(),
            replicas,
            voters: wanted,
            leaderless: ids(&|info| !info.is_leader),
            waiting: ids(&|info| info.waits_for_voters),
            damaged: ids(&|info| info.is_damaged),
            few: ids(&|info| voters(&info.region, &left) < wanted && !has_own(&info.region)),
            unmet_rules: check.unmet_in(&ranges),
            adapting: ids(&|info| is_adapting(&info.region, &check, scheduler.as_ref())),
            missing: if all_answer { Vec::new() } else { text::missing_ranges(&regions) },
            verdict,
            security,
            maintenance,
            lease_reads,
            clocks: clocks.and_then(Result::ok).unwrap_or_default(),
            restores: restores.and_then(Result::ok).unwrap_or_default(),
            gc_holders: gc_holders::long(holders.and_then(Result::ok).unwrap_or_default()),
            scheduler,
            left,
            regions,
        })
    }

    /// The region with the most data.
    pub fn largest_region(&self) -> Option<&RegionInfo> {
        self.regions.iter().max_by_key(|info| info.approximate_size_bytes)
    }

    /// The stores that no region can count on.
    fn absent(&self) -> Vec<u64> {
        [&self.down[..], &self.left].concat()
    }

    /// Whether a region still has a replica on a store that has left.
    fn needs_left_store(&self) -> bool {
        self.regions.iter().any(|info| self.is_on_left_store(&info.region))
    }

    /// Each region, and whether it has too few voters or a replica on a store that has left.
    pub(crate) fn lack_of_voters(&self) -> Vec<(&RegionInfo, bool)> {
        let few: BTreeSet<u64> = self.few.iter().copied().cold_collect();
        let lacks = |region: &Region| few.contains(&region.id.0) || self.is_on_left_store(region);
        self.regions.iter().map(|info| (info, lacks(&info.region))).collect()
    }

    fn is_on_left_store(&self, region: &Region) -> bool {
        region.peers.iter().any(|peer| self.left.contains(&peer.store.0))
    }

    /// What stores lack, each with the store.
    pub fn shortages(&self) -> impl Iterator<Item = (u64, &str)> {
        let stores = self.scheduler.iter().flat_map(|state| &state.stores);
        let absent = self.absent();
        let heard = stores.filter(move |store| !absent.contains(&store.store.0));
        heard.flat_map(|store| {
            store.shortages.iter().map(|shortage| (store.store.0, shortage.as_str()))
        })
    }

    /// The stores whose disks the scheduler finds much slower than the others.
    pub fn slow_stores(&self) -> Vec<u64> {
        let stores = self.scheduler.iter().flat_map(|state| &state.stores);
        let slow = stores.filter(|store| store.condition == "slow").map(|store| store.store.0);
        slow.filter(|store| !self.absent().contains(store)).collect()
    }

    /// The number of defects that the scheduler knows. 0 if it cannot be reached.
    pub fn defects(&self) -> u64 {
        self.scheduler.as_ref().map_or(0, |state| state.defects_count)
    }

    /// Whether the scheduler answers and knows all regions.
    fn is_watched(&self) -> bool {
        self.scheduler.as_ref().is_some_and(|state| state.is_complete)
    }

    /// Whether the cluster is healthy.
    pub fn is_healthy(&self) -> bool {
        self.is_watched()
            && self.down.is_empty()
            && self.verdict.faults.is_empty()
            && self.leaderless.is_empty()
            && self.waiting.is_empty()
            && self.damaged.is_empty()
            && self.few.is_empty()
            && self.unmet_rules.is_empty()
            && self.adapting.is_empty()
            && self.missing.is_empty()
            && !self.needs_left_store()
            && self.defects() == 0
            && self.shortages().next().is_none()
    }
}

/// Whether a region is not placed as its rule asks. The scheduler counts no defect before its next
/// plan, nor while it repairs the region.
fn is_adapting(region: &Region, check: &RuleCheck, state: Option<&SchedulerState>) -> bool {
    let Some(rule) = check.rule_for(region) else { return false };
    let mut operators = state.into_iter().flat_map(|state| &state.operators);
    rule.replicas.is_some_and(|replicas| region.peers.len() < replicas)
        || region.peers.iter().any(|peer| !check.allows(rule, peer.store))
        || operators.any(|there| {
            there.region == region.id && matches!(there.reason.as_str(), "missing" | "misplaced")
        })
}

/// A region's voters that are not on absent stores. Of a joint configuration the weaker half
/// counts.
fn voters(region: &Region, absent: &[u64]) -> usize {
    let [incoming, outgoing] =
        [PeerRole::is_voter_incoming, PeerRole::is_voter_outgoing].map(|votes| {
            let voters = region.peers.iter().filter(|peer| votes(peer.role));
            voters.filter(|peer| !absent.contains(&peer.store.0)).count()
        });
    incoming.min(outgoing)
}
