//! What is well and what is not.

mod clocks;
mod security;
pub(super) mod summary;

use super::{Call, Seen, named, say};
use crate::cli::cluster::ClusterOutput;
use crate::cli::exit;
use crate::commands::{region, text};
use pinion_client::{
    ClockReport, RegionInfo, RuleCheck, SchedulerState, StorePlacement, UnmetRule,
};
use pinion_runtime::time;
use pinion_types::region::voters_wanted;
use pinion_types::{PeerRole, Region};
use serde_json::json;
use std::process::ExitCode;
use std::time::Duration;

/// How often to look again while somebody waits.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long the scheduler may take to answer at least, also in the last look before the timeout.
const SCHEDULER_MIN: Duration = Duration::from_secs(1);

/// The state of a cluster.
struct Health {
    stores: usize,
    down: Vec<u64>,
    /// Stores that have left the cluster. Regions may still have voters there.
    left: Vec<u64>,
    regions: Vec<RegionInfo>,
    replicas: u16,
    voters: usize,
    leaderless: Vec<u64>,
    waiting: Vec<u64>,
    damaged: Vec<u64>,
    few: Vec<u64>,
    unmet_rules: Vec<UnmetRule>,
    /// Regions that are still on their way to the placement that their rule asks for.
    adapting: Vec<u64>,
    /// Ranges of keys that no store in reach has.
    missing: Vec<(String, String)>,
    clocks: ClockReport,
    security: security::Security,
    /// What the scheduler says. `None` if it cannot be reached.
    scheduler: Option<SchedulerState>,
}

impl Health {
    /// The stores that no region can count on.
    fn absent(&self) -> Vec<u64> {
        [&self.down[..], &self.left].concat()
    }

    /// Whether a region still has a replica on a store that has left.
    fn needs_left_store(&self) -> bool {
        let mut peers = self.regions.iter().flat_map(|info| &info.region.peers);
        peers.any(|peer| self.left.contains(&peer.store.0))
    }

    /// What stores lack, each with the store.
    fn shortages(&self) -> impl Iterator<Item = (u64, &str)> {
        let stores = self.scheduler.iter().flat_map(|state| &state.stores);
        let absent = self.absent();
        let heard = stores.filter(move |store| !absent.contains(&store.store.0));
        heard.flat_map(|store| {
            store.shortages.iter().map(|shortage| (store.store.0, shortage.as_str()))
        })
    }

    fn defects(&self) -> u64 {
        self.scheduler.as_ref().map_or(0, |state| state.defects_count)
    }

    /// Whether the scheduler answers and knows all regions.
    fn is_watched(&self) -> bool {
        self.scheduler.as_ref().is_some_and(|state| state.is_complete)
    }

    fn is_well(&self) -> bool {
        self.is_watched()
            && self.down.is_empty()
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

impl Call {
    /// Says how the cluster is, and waits until it is well if that is asked for.
    pub(super) async fn status(&self, wait: bool) -> anyhow::Result<ExitCode> {
        self.cluster.check_is_monitor()?;
        let begun = pinion_runtime::now();
        let mut health = self.health(self.timeout).await?;
        while wait && !health.is_well() && begun.elapsed() < self.timeout {
            pinion_runtime::sleep(LOOK_EVERY).await;
            health = self.health(self.timeout.saturating_sub(begun.elapsed())).await?;
        }
        self.show(&health, &say)?;
        let code = if health.is_well() { 0 } else { exit::NOT_FOUND };
        Ok(ExitCode::from(code))
    }

    async fn health(&self, timeout: Duration) -> anyhow::Result<Health> {
        let timeout = timeout.max(SCHEDULER_MIN);
        let (stores, regions, check, scheduler, clocks) = futures_util::join!(
            self.seen(),
            self.cluster.regions(),
            time::timeout(timeout, self.cluster.rule_check()),
            time::timeout(timeout, self.cluster.scheduler()),
            time::timeout(timeout, self.cluster.clock_report()),
        );
        let regions = regions?;
        let (left, stores): (Vec<_>, Vec<_>) = stores?.into_iter().partition(Seen::has_left);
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
        Ok(Health {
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
            missing: if all_answer { Vec::new() } else { region::missing_ranges(&regions) },
            security: security::Security::of(&self.cluster, &stores).await,
            clocks: clocks.and_then(Result::ok).unwrap_or_default(),
            scheduler,
            left,
            regions,
        })
    }

    fn show(&self, health: &Health, say: summary::Say) -> anyhow::Result<()> {
        let Health { regions, down, leaderless, waiting, damaged, few, .. } = health;
        let losable = stores_that_may_be_lost(regions, &health.absent());
        let largest = regions.iter().max_by_key(|info| info.approximate_size_bytes);
        let operators = health.scheduler.as_ref().map_or(0, |state| state.operators.len());
        if self.output == ClusterOutput::Json {
            return say(&json!({
                "cluster": format!("{:016x}", self.cluster.id()),
                "well": health.is_well(),
                "stores": health.stores,
                "stores_down": down,
                "stores_that_may_be_lost": losable,
                "replicas": health.replicas,
                "regions": regions.len(),
                "regions_without_leader": leaderless,
                "regions_that_wait_for_all_voters": waiting,
                "regions_with_damaged_files": damaged,
                "regions_with_few_voters": few,
                "regions_with_defects": health.defects(),
                "unmet_rules": super::rules::unmet_json(&health.unmet_rules),
                "regions_against_their_rule": health.adapting,
                "missing_ranges": health.missing,
                "clocks": clocks::json(&health.clocks),
                "security": health.security.json(),
                "operators": operators,
                "shortages": health
                    .shortages()
                    .map(|(store, what)| json!({ "store": store, "what": what }))
                    .collect::<Vec<_>>(),
                "largest_region": largest.map(region::json),
            }));
        }
        say(&format_args!("cluster  {:016x}", self.cluster.id()))?;
        say(&format_args!("stores   {}{}", health.stores, named("down", down)))?;
        say(&match losable {
            0 => "         none may be lost: a region would stop".to_owned(),
            1 => "         any one may be lost".to_owned(),
            losable => format!("         any {losable} may be lost"),
        })?;
        let few = named(&format!("with fewer than {} voters", health.voters), few);
        let leaderless = named("without a leader", leaderless);
        say(&format_args!("regions  {}{leaderless}{few}", regions.len()))?;
        if !waiting.is_empty() {
            let waiting = named("that may have lost writes and wait for all their voters", waiting);
            say(&format_args!("         {}", waiting.trim_start_matches([',', ' '])))?;
        }
        if !damaged.is_empty() {
            let damaged = named("with damaged files on a store, whose log names them", damaged);
            say(&format_args!("         {}", damaged.trim_start_matches([',', ' '])))?;
        }
        if let Some(RegionInfo { region, approximate_size_bytes, approximate_keys, .. }) = largest {
            let id = region.id;
            say(&format_args!(
                "largest  {approximate_size_bytes} bytes, {approximate_keys} keys: region {id}"
            ))?;
        }
        for (store, shortage) in health.shortages() {
            say(&format_args!("store {store}: {shortage}"))?;
        }
        clocks::lines(&health.clocks).try_for_each(|line| say(&line))?;
        health.security.lines().iter().try_for_each(|line| say(line))?;
        advise(health, say)
    }
}

/// Says what is being done about what is wrong, and what else could be.
fn advise(health: &Health, say: summary::Say) -> anyhow::Result<()> {
    for unmet in &health.unmet_rules {
        say(&text::name(&unmet.to_string()))?;
    }
    if let Some(first) = health.adapting.first() {
        say(&format_args!(
            "{} regions are not placed as their rule asks: pinion cluster explain {first}",
            health.adapting.len()
        ))?;
    }
    for (start, end) in &health.missing {
        say(&format_args!(
            "no store that answers has the keys from {start} to {end}: see pinion cluster recover"
        ))?;
    }
    if !health.leaderless.is_empty() && !health.absent().is_empty() {
        say(&"a region without a majority of its voters has no leader: start the missing stores \
              again; if they are lost for good, see pinion cluster recover")?;
    }
    let Some(state) = &health.scheduler else {
        return say(&"the scheduler does not answer: the system region has no leader");
    };
    if !state.is_complete {
        say(&"the scheduler has just begun, and does not know all regions yet")?;
    }
    if !state.operators.is_empty() || !state.defects.is_empty() {
        say(&format_args!(
            "{} regions move (pinion cluster operators), {} wait for it",
            state.operators.len(),
            state.defects_count
        ))?;
    }
    if let Some(defect) = state.defects.first() {
        let region = defect.region;
        say(&format_args!(
            "region {region} {}; why it stays so: pinion cluster explain {region}",
            defect.what
        ))?;
    }
    let is_down = |store: &&StorePlacement| health.down.contains(&store.store.0);
    for store in state.stores.iter().filter(is_down) {
        let (id, silence) = (store.store, store.silence.as_secs());
        say(&format_args!(
            "store {id} has been silent for {silence} s: start it again; if it is lost, pinion \
             cluster remove {id} --lost replaces it at once"
        ))?;
    }
    Ok(())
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

/// How many more stores can be lost, whichever they are, before a region stops.
fn stores_that_may_be_lost(regions: &[RegionInfo], absent: &[u64]) -> usize {
    let spare = |info: &RegionInfo| {
        let halves = halves(&info.region, absent).into_iter().zip(halves(&info.region, &[]));
        let spare = halves.map(|(there, all)| there.saturating_sub(all / 2 + 1)).min();
        spare.filter(|_| info.is_leader).unwrap_or_default()
    };
    regions.iter().map(spare).min().unwrap_or_default()
}

/// A region's voters that are not on absent stores. Of a joint configuration the weaker half
/// counts.
fn voters(region: &Region, absent: &[u64]) -> usize {
    let [incoming, outgoing] = halves(region, absent);
    incoming.min(outgoing)
}

/// The same for each half. Outside of a joint configuration the two are equal.
fn halves(region: &Region, absent: &[u64]) -> [usize; 2] {
    [PeerRole::is_voter_incoming, PeerRole::is_voter_outgoing].map(|votes| {
        let voters = region.peers.iter().filter(|peer| votes(peer.role));
        voters.filter(|peer| !absent.contains(&peer.store.0)).count()
    })
}
