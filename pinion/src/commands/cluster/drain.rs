//! `drain`, `cancel-drain` and `remove`: empties a store, and takes it out of the cluster.

use super::{ClusterContext, named, patiently, say, warn};
use crate::cli::cluster::ClusterOutput;
use anyhow::{bail, ensure};
use pinion_client::{Drain, DrainStore, RegionId, RegionInfo, StoreId, uncovered_ranges};
use serde_json::json;
use std::time::Duration;

/// How long nothing may leave a store before the command looks for the reason.
const STUCK_AFTER: Duration = Duration::from_secs(15);
/// How many regions an answer of the scheduler lists at most.
const LISTED_MAX: usize = 1000;
/// How often progress is shown.
const SHOW_EVERY: Duration = Duration::from_secs(1);

impl ClusterContext {
    /// Drains a store and shows how far that is. Succeeds when the store is empty or, with
    /// `allow_partial`, keeps only followers that have no other place.
    pub(super) async fn drain(&self, call: DrainStore, wait: bool) -> anyhow::Result<()> {
        let (store, wait) = (call.store, wait && !call.dry_run);
        let begun = self.cluster.drain_store(call).await?;
        self.show_drain(store, &begun, &begun)?;
        ensure!(
            begun.without_place.is_empty() || call.allow_partial || (begun.is_draining && wait),
            "store {store} is not drained, because {} regions cannot move to another store; \
             --allow-partial drains the rest",
            count(&begun.without_place)
        );
        if !wait {
            return Ok(());
        }
        let look = DrainStore { dry_run: true, ..call };
        let (mut last, mut since) = ((begun.regions, begun.leaders), pinion_runtime::now());
        loop {
            pinion_runtime::sleep(SHOW_EVERY).await;
            let now = patiently(async || self.cluster.drain_store(look).await).await?;
            self.show_drain(store, &now, &begun)?;
            ensure!(now.is_draining, "store {store} is no longer drained");
            let may_stay = if call.allow_partial { &now.without_place[..] } else { &[] };
            if now.leaders == 0
                && now.regions <= may_stay.len() as u64
                && keeps_only(&self.cluster.regions().await?, store, may_stay)
            {
                if now.regions > 0 {
                    warn(&format!("{} regions stay on store {store}", now.regions));
                }
                return Ok(());
            }
            if (now.regions, now.leaders) != last {
                (last, since) = ((now.regions, now.leaders), pinion_runtime::now());
            } else if since.elapsed() > STUCK_AFTER {
                self.check_stalled_drain(store, &now).await?;
                since = pinion_runtime::now();
            }
        }
    }

    /// Fails if a drain cannot go on. Otherwise says what it waits for.
    async fn check_stalled_drain(&self, store: StoreId, now: &Drain) -> anyhow::Result<()> {
        let state = self.cluster.scheduler().await?;
        // A large region takes long.
        if state.operators.iter().any(|there| there.from.has(store) && !there.to.has(store)) {
            return Ok(());
        }
        ensure!(
            now.without_place.is_empty(),
            "{} regions of store {store} cannot move to another store, and stay. The drain \
             continues when a store can take them; `pinion cluster cancel-drain {store}` ends it",
            now.regions
        );
        let regions = self.cluster.regions().await?;
        if let Some(info) = on_store(&regions, store).find(|info| !info.is_leader) {
            bail!("store {store} is not drained: region {} has no leader", info.region.id);
        }
        if let Some(id) = on_store(&regions, store).map(|info| info.region.id).next() {
            warn(&format!("the drain waits for region {id}: see `pinion cluster explain {id}`"));
            return Ok(());
        }
        check_all_found(&regions, store)
    }

    fn show_drain(&self, store: StoreId, now: &Drain, begun: &Drain) -> anyhow::Result<()> {
        let stuck: Vec<u64> = now.without_place.iter().map(|region| region.0).collect();
        if self.output == ClusterOutput::Json {
            return say(&json!({
                "store": store.0,
                "draining": now.is_draining,
                "regions": now.regions,
                "leads": now.leaders,
                "used_bytes": now.used_bytes,
                "regions_without_other_place": stuck,
            }));
        }
        say(&format_args!(
            "store {store}: leads {} of {}, has {} of {} regions, {} of {} MiB{}",
            now.leaders,
            begun.leaders,
            now.regions,
            begun.regions,
            now.used_bytes >> 20,
            begun.used_bytes >> 20,
            named("without another place", &stuck),
        ))
    }

    /// Lets a store keep what it has.
    pub(super) async fn cancel_drain(&self, store: StoreId) -> anyhow::Result<()> {
        let cancel = DrainStore { store, cancel: true, ..DrainStore::default() };
        let before = self.cluster.drain_store(DrainStore { dry_run: true, ..cancel }).await?;
        self.cluster.drain_store(cancel).await?;
        if !before.is_draining {
            warn(&format!("store {store} was not being drained"));
        }
        self.done()
    }

    /// Takes a store out of the cluster that has nothing left, or is lost.
    pub(super) async fn remove(&self, store: StoreId, lost: bool) -> anyhow::Result<()> {
        self.check_is_empty(store, lost).await?;
        // Afterwards the store has no address, and cannot be asked for its regions.
        let regions = self.cluster.regions().await?;
        let signs = self.cluster.security(store).await.is_ok_and(|state| state.signs);
        self.cluster.remove_store(store).await?;
        if signs {
            warn(&format!(
                "store {store} has the authority's key: delete its ca.key, or replace the authority"
            ));
        }
        let left = on_store(&regions, store).count();
        if left > 0 {
            warn(&format!(
                "{left} regions still have a replica on store {store}; `pinion cluster stores` \
                 shows it as removed when none has"
            ));
        }
        if !uncovered_ranges(regions.iter().filter(|info| info.is_leader)).is_empty() {
            warn("regions without a leader get no new replicas: see `pinion cluster recover`");
        }
        match self.output {
            ClusterOutput::Json => say(&json!({"done": true, "regions_left": left})),
            ClusterOutput::Table => Ok(()),
        }
    }

    /// Fails if a store has something that is not lost.
    pub(super) async fn check_is_empty(&self, store: StoreId, lost: bool) -> anyhow::Result<()> {
        if lost {
            return Ok(());
        }
        let look = DrainStore { store, dry_run: true, ..DrainStore::default() };
        let planned = self.cluster.drain_store(look).await?.regions;
        let regions = self.cluster.regions().await?;
        let count = planned.max(on_store(&regions, store).count() as u64);
        ensure!(
            count == 0,
            "store {store} has {count} regions: drain it first (pinion cluster drain {store}), or \
             give up what is on it (--lost)"
        );
        match self.cluster.store(store).await {
            Ok(_) => Ok(()),
            Err(_) => check_all_found(&regions, store),
        }
    }
}

fn on_store(regions: &[RegionInfo], store: StoreId) -> impl Iterator<Item = &RegionInfo> {
    regions.iter().filter(move |info| info.region.peer_on(store).is_some())
}

/// Whether the stores confirm the scheduler's count. The scheduler hears of a region only from its
/// leader, so it may not know a region that has none.
fn keeps_only(regions: &[RegionInfo], store: StoreId, may_stay: &[RegionId]) -> bool {
    on_store(regions, store).all(|info| may_stay.contains(&info.region.id))
        && uncovered_ranges(regions).is_empty()
}

fn check_all_found(regions: &[RegionInfo], store: StoreId) -> anyhow::Result<()> {
    ensure!(
        uncovered_ranges(regions).is_empty(),
        "store {store} may not be empty: some keys are on no store that answers; see `pinion \
         cluster status`"
    );
    Ok(())
}

/// How many regions an answer lists; it may be cut.
fn count(regions: &[RegionId]) -> String {
    match regions.len() {
        LISTED_MAX.. => format!("at least {LISTED_MAX}"),
        listed => listed.to_string(),
    }
}
