//! The stores' scrubs, why their writers are slowed, the regions that they fail to split, and the
//! files that they have set aside or lost in the past. None of that makes a cluster unhealthy.

use super::Seen;
use super::formats::Formats;
use futures_util::future::join_all;
use pinion_capnp::admin::OversizedRegion;
use pinion_client::{Cluster, MaintenanceState, ScrubState};
use pinion_console::text;
use pinion_security::utc;
use serde_json::{Value, json};

/// The stores that have answered, by their ids.
pub struct Maintenance(Vec<(u64, MaintenanceState)>);

impl Maintenance {
    pub(super) async fn of(cluster: &Cluster, stores: &[Seen]) -> Self {
        let ask = async |Seen { record, .. }: &Seen| {
            Some((record.id.0, cluster.maintenance(record.id).await.ok()?))
        };
        let answers = join_all(stores.iter().filter(|seen| seen.info.is_some()).map(ask)).await;
        Self(answers.into_iter().flatten().collect())
    }

    /// The formats that the cluster has adopted, if a store says so.
    pub fn formats(&self) -> Formats {
        Formats::of(self.0.iter().filter_map(|(_, state)| state.formats.as_deref()))
    }

    fn slowed(&self) -> impl Iterator<Item = (u64, &String)> {
        self.0.iter().flat_map(|(id, state)| state.writers_slowed.iter().map(|why| (*id, why)))
    }

    fn set_aside(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        let stores = self.0.iter().filter(|(_, state)| state.set_aside_files > 0);
        stores.map(|(id, state)| (*id, state.set_aside_files, state.set_aside_bytes))
    }

    fn lost(&self) -> impl Iterator<Item = (u64, &String)> {
        self.0.iter().flat_map(|(id, state)| state.files_lost.iter().map(|what| (*id, what)))
    }

    fn oversized(&self) -> impl Iterator<Item = (u64, &OversizedRegion)> {
        self.0.iter().flat_map(|(id, state)| state.oversized_regions.iter().map(|it| (*id, it)))
    }

    /// The lines for people. Neighbouring stores with the same state of the scrub share one. A
    /// scrub that has found no damage is one of the `details`.
    pub(super) fn lines(&self, details: bool) -> Vec<String> {
        let shown = self.0.iter().filter(|(_, state)| details || state.scrub.damaged_tables > 0);
        let scrubs: Vec<_> = shown.map(|(id, state)| (id, words(&state.scrub))).collect();
        let mut lines = Vec::new();
        for alike in scrubs.chunk_by(|a, b| a.1 == b.1) {
            let ids: Vec<_> = alike.iter().map(|(id, _)| id.to_string()).collect();
            let title = if lines.is_empty() { "scrub" } else { "" };
            let plural = if ids.len() == 1 { "" } else { "s" };
            lines.push(format!("{title:9}store{plural} {}: {}", ids.join(", "), alike[0].1));
        }
        for (id, why) in self.slowed() {
            lines.push(format!("store {id} throttles writes: {}", text::name(why)));
        }
        for (id, OversizedRegion { region, size_bytes, keys, why }) in self.oversized() {
            lines.push(format!(
                "warning: region {region} stays far above its split size ({size_bytes} bytes, \
                 {keys} keys): {}. The log of store {id} says more",
                text::name(why)
            ));
        }
        for (id, files, bytes) in self.set_aside() {
            lines.push(format!(
                "warning: store {id} has set aside files that its start could not explain \
                 ({files}, with {bytes} bytes). If no keys are missing, remove set-aside/"
            ));
        }
        for (id, what) in self.lost() {
            lines.push(format!("store {id} lost files {}", text::name(what)));
        }
        lines
    }

    pub fn set_aside_json(&self) -> Value {
        let store = |(id, files, bytes)| json!({ "store": id, "files": files, "bytes": bytes });
        self.set_aside().map(store).collect()
    }

    pub fn oversized_json(&self) -> Value {
        let region = |(store, oversized): (u64, &OversizedRegion)| {
            json!({
                "region": oversized.region.0,
                "leader_store": store,
                "approximate_size_bytes": oversized.size_bytes,
                "approximate_keys": oversized.keys,
                "why": oversized.why,
            })
        };
        self.oversized().map(region).collect()
    }

    pub fn lost_json(&self) -> Value {
        self.lost().map(|(store, what)| json!({ "store": store, "what": what })).collect()
    }

    pub fn scrub_json(&self) -> Value {
        let store = |(id, MaintenanceState { scrub, .. }): &(u64, MaintenanceState)| {
            json!({
                "store": id,
                "on": scrub.is_on,
                "running": scrub.is_running,
                "read_bytes": scrub.read_bytes,
                "last_pass_ended": scrub.last_ended.map(utc),
                "damaged_tables": scrub.damaged_tables,
            })
        };
        self.0.iter().map(store).collect()
    }

    pub fn slowed_json(&self) -> Value {
        self.slowed().map(|(store, why)| json!({ "store": store, "why": why })).collect()
    }
}

fn words(scrub: &ScrubState) -> String {
    let last = match (scrub.last_ended.map(utc), scrub.damaged_tables) {
        (None, _) => "no pass has ended yet".to_owned(),
        (Some(at), 0) => format!("the last pass ended at {at}"),
        (Some(at), 1) => format!("the last pass ended at {at}, and found a damaged table"),
        (Some(at), many) => format!("the last pass ended at {at}, and found {many} damaged tables"),
    };
    match (scrub.is_on, scrub.is_running) {
        (false, _) => format!("off; {last}"),
        (true, true) => format!("running, {} bytes read; {last}", scrub.read_bytes),
        (true, false) => last,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_slows_writers_is_named_with_the_cause() {
        let mut state = MaintenanceState::default();
        state.writers_slowed.push("a cause".to_owned());
        let all = Maintenance(vec![(1, MaintenanceState::default()), (7, state)]);
        assert_eq!(all.lines(false), ["store 7 throttles writes: a cause"]);
        assert_eq!(all.slowed_json(), json!([{ "store": 7, "why": "a cause" }]));
    }
}
