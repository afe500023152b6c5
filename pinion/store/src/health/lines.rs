//! The health of a cluster in words.

use super::{Health, clocks, gc_holders, lease_reads, restores};
use pinion_client::{RegionInfo, StorePlacement};
use pinion_console::text;
use pinion_console::text::named;

impl Health {
    /// The lines for people. The `details` are those that ask for no action.
    pub fn lines(&self, details: bool) -> Vec<String> {
        let Self { regions, down, leaderless, waiting, damaged, few, .. } = self;
        let mut lines = Vec::new();
        lines.push(format!("cluster  {:016x}", self.cluster));
        lines.push(format!("stores   {}{}", self.stores, named("down", down)));
        lines.push(match self.verdict.stores_that_may_be_lost {
            0 => "         tolerates 0 failures: one more would stop a region".to_owned(),
            1 => "         tolerates 1 failure".to_owned(),
            failures => format!("         tolerates {failures} failures"),
        });
        let few = named(&format!("with fewer than {} voters", self.voters), few);
        let leaderless = named("without a leader", leaderless);
        lines.push(format!("regions  {}{leaderless}{few}", regions.len()));
        if !waiting.is_empty() {
            let waiting = named("that may have lost writes and wait for all their voters", waiting);
            lines.push(format!("         {}", waiting.trim_start_matches([',', ' '])));
        }
        if !damaged.is_empty() {
            let damaged = named("with damaged files on a store, whose log names them", damaged);
            lines.push(format!("         {}", damaged.trim_start_matches([',', ' '])));
        }
        if details {
            lines.extend(self.largest_region().map(largest));
            lines.extend(self.maintenance.formats().lines());
        }
        lines.extend(self.maintenance.lines(details));
        lines.extend(self.fault_lines());
        for (store, shortage) in self.shortages() {
            lines.push(format!("store {store}: {shortage}"));
        }
        for store in self.slow_stores() {
            lines.push(format!("store {store}: its disk is much slower than those of the others"));
        }
        lines.extend(clocks::lines(&self.clocks));
        lines.extend(self.security.lines());
        lines.extend(lease_reads::line(&self.lease_reads));
        lines.extend(restores::lines(&self.restores));
        lines.extend(gc_holders::lines(&self.gc_holders));
        advise(self, &mut lines);
        lines
    }

    /// A line for each fault of a store that answers.
    pub(crate) fn fault_lines(&self) -> Vec<String> {
        self.verdict.faults.iter().map(|fault| text::name(&fault.to_string())).collect()
    }
}

fn largest(info: &RegionInfo) -> String {
    let RegionInfo { region, approximate_size_bytes, approximate_keys, .. } = info;
    format!(
        "largest  {approximate_size_bytes} bytes, {approximate_keys} keys: region {}",
        region.id
    )
}

/// Says what is being done about what is wrong, and what else could be.
fn advise(health: &Health, lines: &mut Vec<String>) {
    for unmet in &health.unmet_rules {
        lines.push(text::name(&unmet.to_string()));
    }
    if let Some(first) = health.adapting.first() {
        lines.push(format!(
            "{} regions violate their placement rule: pinion cluster explain {first}",
            health.adapting.len()
        ));
    }
    for (start, end) in &health.missing {
        lines.push(format!(
            "no store that answers has the keys from {start} to {end}: see pinion cluster recover"
        ));
    }
    if !health.damaged.is_empty() {
        lines.push("if regions stay damaged, see pinion cluster recover".to_owned());
    }
    if !health.leaderless.is_empty() && !health.absent().is_empty() {
        lines.push(
            "a region without a majority of its voters has no leader: start the missing stores \
              again; if they are lost for good, see pinion cluster recover"
                .to_owned(),
        );
    }
    let Some(state) = &health.scheduler else {
        return lines
            .push("the scheduler does not answer: the system region has no leader".to_owned());
    };
    if !state.is_complete {
        lines.push("the scheduler has just started, and does not know all regions yet".to_owned());
    }
    if !state.operators.is_empty() || !state.defects.is_empty() {
        lines.push(format!(
            "{} regions are moving (pinion cluster operators), {} are waiting to move",
            state.operators.len(),
            state.defects_count
        ));
    }
    if let Some(defect) = state.defects.first() {
        let region = defect.region;
        lines.push(format!(
            "region {region} {}; for the reason, see pinion cluster explain {region}",
            defect.what
        ));
    }
    let is_down = |store: &&StorePlacement| health.down.contains(&store.store.0);
    for store in state.stores.iter().filter(is_down) {
        let (id, silence) = (store.store, store.silence.as_secs());
        lines.push(format!(
            "store {id} has sent no heartbeat for {silence} s: start it again; if it is lost, \
             pinion cluster remove {id} --lost replaces it at once"
        ));
    }
}
