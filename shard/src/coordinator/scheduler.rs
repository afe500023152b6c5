//! The scheduler, which decides where regions are kept and led.
//!
//! The rules are in the crate `pinion-scheduler`. What it knows of regions is in memory alone: a
//! new leader of the system region hears it from the stores within a few seconds. Steps are in the
//! answers to heartbeats. An answer leaves only while this store is sure to lead the system region,
//! so a scheduler that was replaced directs nobody.

mod admin;
mod borders;
mod merges;
mod operator_log;
mod settings;

pub(crate) use merges::MERGE_BUSY;
pub(crate) use operator_log::named;

use crate::coordinator::{Coordinator, SystemRegion, damaged, monotonic};
use crate::records::metadata::{self, StoreEntry};
use bytes::Bytes;
use merges::ScheduledMerges;
use operator_log::OperatorLog;
use pinion_capnp_server::system_records::{
    ClusterSettings, PlacementRules, StoreSettings, SystemRecord,
};
use pinion_runtime::Notify;
use pinion_scheduler::view::{StoreConfig, StoreState};
use pinion_scheduler::{ClusterView, Heartbeat, HeartbeatReply, Rule, Settings};
use pinion_types::{Refusal, RegionId, StoreId};
use settings::unsplit_rules;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often the list of stores is read from the cluster metadata.
const STORES_EVERY: Duration = Duration::from_secs(5);
/// How often the time is counted for which stores are silent.
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// How many stores a plan may look at: it takes about a millisecond.
const PLAN_BUDGET: usize = 5000;
/// The time between two plans, and the time after one that was not finished.
const PLAN_EVERY: Duration = Duration::from_millis(50);
const PLAN_AGAIN: Duration = Duration::from_millis(5);
/// How long a region is left alone that an administrator has changed.
const HELD_FOR: Duration = Duration::from_hours(1);

/// The name under which the end of `balance_off_for` is kept.
const BALANCE_OFF_UNTIL: &str = "balance_off_until";

/// Bytes of all stores' settings at most.
const SETTINGS_BYTES_MAX: usize = 4 << 20;
/// Retry delay while the scheduler starts.
const RETRY_AFTER: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Scheduler {
    loaded: RefCell<Option<LoadedScheduler>>,
    /// A heartbeat has changed the view.
    heard: Notify,
}

/// The scheduler after the records are read.
struct LoadedScheduler {
    view: ClusterView,
    /// When the stores were last read from the cluster metadata. `None` if they have changed since.
    stores_read: Option<Duration>,
    /// Up to when the silence of stores was counted.
    counted: Duration,
    /// When the next plan is due.
    next_plan: Duration,
    log: OperatorLog,
    merges: ScheduledMerges,
}

impl<R: SystemRegion> Coordinator<R> {
    /// Takes in a heartbeat, and says what the store is to do.
    pub(crate) async fn take_heartbeat(
        &self,
        mut heartbeat: Heartbeat,
    ) -> Result<HeartbeatReply, Refusal> {
        self.load_scheduler(heartbeat.store).await?;
        heartbeat.status.has_wrong_clock =
            self.transport().clock().ahead_ms(heartbeat.store).is_some();
        // Calls for timestamps must not wait until a long heartbeat is taken in.
        while self.with_scheduler(|it| it.view.hear_part(&mut heartbeat, monotonic()))? {
            pinion_runtime::yield_now().await;
        }
        self.region.confirm().await?;
        self.with_scheduler(|loaded| {
            let (now, store) = (monotonic(), heartbeat.store);
            let silent_for = now.saturating_sub(loaded.counted);
            if silent_for >= COUNT_EVERY {
                loaded.counted = now;
                loaded.view.pass_time(silent_for, now);
            }
            let ended = loaded.view.operators_ended();
            let load = heartbeat.load.take();
            let heard = loaded.view.hear(heartbeat, now);
            let heard = heard.map_err(|error| Refusal::invalid(error.to_string()))?;
            if let Some(load) = load {
                loaded.view.hear_load(store, load);
            }
            // An operator that has ended leaves its snapshot slots to the next one.
            let has_capacity = loaded.view.operators_ended() > ended;
            let early =
                if has_capacity { PLAN_EVERY.saturating_sub(PLAN_AGAIN) } else { Duration::ZERO };
            if now + early >= loaded.next_plan {
                let has_more = loaded.view.plan(now, PLAN_BUDGET);
                loaded.next_plan = now + if has_more { PLAN_AGAIN } else { PLAN_EVERY };
            }
            self.scheduler.heard.notify();
            loaded.log.follow(&loaded.view, now);
            Ok(loaded.view.reply_for(store, heard, now))
        })?
    }

    /// Leaves a region alone that an administrator is about to change.
    pub(crate) async fn hold_region(&self, region: RegionId) -> Result<(), Refusal> {
        self.load_scheduler(self.store()).await?;
        let now = monotonic();
        self.with_scheduler(|loaded| loaded.view.hold(region, now + HELD_FOR, now))?;
        self.region.confirm().await
    }

    /// The list of stores has changed: the scheduler reads it before it goes on.
    pub(super) fn stores_have_changed(&self) {
        let _ = self.with_scheduler(|loaded| loaded.stores_read = None);
    }

    /// The settings that are in the cluster metadata, and what follows from them.
    pub(super) async fn read_settings(
        &self,
    ) -> Result<((Option<Bytes>, ClusterSettings), Settings), Refusal> {
        let there = self.region.read(&metadata::settings_key()).await?;
        let kept = ClusterSettings::decode(there.as_deref()).map_err(damaged)?;
        let mut settings = self.default_settings().await?;
        for (name, value) in &kept.0 {
            if name == BALANCE_OFF_UNTIL {
                let left = value.saturating_sub(self.scheduler_seconds());
                settings.balance_off_for = Duration::from_secs(left);
            } else if let Err(error) = settings.set(name, *value) {
                // Another version of the program may know it.
                log::debug!("a setting of the cluster is not used: {error}");
            }
        }
        Ok(((there, kept), settings))
    }

    /// The time by which the scheduler's settings end, in seconds since the Unix epoch.
    fn scheduler_seconds(&self) -> u64 {
        self.time().since_epoch().as_secs()
    }

    /// The rules for ranges of keys that are in the cluster metadata.
    async fn read_rules(&self) -> Result<(Option<Bytes>, Vec<Rule>), Refusal> {
        let there = self.region.read(&metadata::rules_key()).await?;
        let kept = PlacementRules::decode(there.as_deref()).map_err(damaged)?;
        Ok((there, kept.0))
    }

    /// Reads the scheduler's records at the first call, and again if they may have changed.
    async fn load_scheduler(&self, asked_by: StoreId) -> Result<(), Refusal> {
        let is_recent = |read| monotonic().saturating_sub(read) < STORES_EVERY;
        let is_fresh = self.with_scheduler(|it| {
            it.stores_read.is_some_and(is_recent) && it.view.has_store(asked_by)
        });
        if is_fresh == Ok(true) {
            return Ok(());
        }
        let entries = self.entries().await?;
        let of_stores = self.store_settings().await?;
        let settings = self.read_settings().await?.1;
        let (record, rules) = self.read_rules().await?;
        let unsplit = unsplit_rules(record.as_deref())?;
        let emptied = self.take_stores(settings, entries, &of_stores);
        self.with_scheduler(|loaded| {
            loaded.view.set_rules(rules);
            loaded.view.set_unsplit_rules(unsplit.0);
        })?;
        for store in emptied {
            // If it comes back, it is told so, and touches nothing: its disk may hold the last copy
            // of something.
            self.change_store(store, |settings| settings.removed = true).await?;
        }
        Ok(())
    }

    /// Gives the scheduler of this term the stores as the cluster metadata have them. Returns those
    /// that have left and are empty.
    fn take_stores(
        &self,
        settings: Settings,
        entries: Vec<(StoreId, StoreEntry)>,
        of_stores: &BTreeMap<StoreId, StoreSettings>,
    ) -> Vec<StoreId> {
        let (now, mut there) = (monotonic(), self.scheduler.loaded.borrow_mut());
        let loaded = there.get_or_insert_with(|| LoadedScheduler {
            view: ClusterView::new(settings.clone(), now),
            stores_read: None,
            counted: now,
            next_plan: now,
            log: OperatorLog::default(),
            merges: ScheduledMerges::default(),
        });
        loaded.stores_read = Some(now);
        loaded.view.set_settings(settings);
        // The first store may not be in the metadata yet.
        if entries.first().is_none_or(|(store, _)| *store != StoreId(1)) {
            loaded.view.configure_store(StoreId(1), StoreConfig::default(), now);
        }
        for (store, entry) in entries {
            let has_left = entry.addresses.is_empty();
            let own = of_stores.get(&store);
            let state = match own {
                Some(settings) if settings.removed => StoreState::Removed,
                _ if has_left => StoreState::Leaving,
                Some(settings) if settings.draining => StoreState::Draining,
                _ => StoreState::Serving,
            };
            let labels = own.map_or_default(|own| own.labels.clone());
            loaded.view.configure_store(store, StoreConfig { state, labels }, now);
        }
        loaded.view.emptied_stores()
    }

    /// The settings that administrators have given a store.
    pub(super) async fn settings_of(&self, store: StoreId) -> Result<StoreSettings, Refusal> {
        let there = self.region.read(&metadata::store_settings_key(store)).await?;
        StoreSettings::decode(there.as_deref()).map_err(damaged)
    }

    /// The settings of all stores.
    pub(super) async fn store_settings(&self) -> Result<BTreeMap<StoreId, StoreSettings>, Refusal> {
        let range = metadata::store_settings_range();
        let scanned = self.region.scan(range, metadata::ENTRIES_MAX, SETTINGS_BYTES_MAX).await?;
        let settings = |(key, value): (&[u8], &[u8])| {
            let store = metadata::store_of_settings(key)
                .ok_or_else(|| Refusal::Internal("a key of no store's settings".into()))?;
            Ok((store, StoreSettings::decode(Some(value)).map_err(damaged)?))
        };
        scanned.pairs.iter().map(settings).collect()
    }

    /// Changes the settings of a store.
    async fn change_store(
        &self,
        store: StoreId,
        change: impl FnOnce(&mut StoreSettings),
    ) -> Result<(), Refusal> {
        let key = metadata::store_settings_key(store);
        let there = self.region.read(&key).await?;
        let before = StoreSettings::decode(there.as_deref()).map_err(damaged)?;
        let mut settings = before.clone();
        change(&mut settings);
        if settings == before {
            return Ok(());
        }
        let new = settings.encode_over(there.as_deref()).map_err(damaged)?;
        self.reconfigure(key, there, new).await?;
        log::info!("store {store} is set to {settings:?}");
        Ok(())
    }

    /// Looks at the scheduler's view of the cluster, if it has one yet.
    pub(crate) fn with_view<T>(&self, look: impl FnOnce(&ClusterView) -> T) -> Option<T> {
        self.scheduler.loaded.borrow().as_ref().map(|it| look(&it.view))
    }

    /// Works on the loaded scheduler, and counts the operators that this begins.
    fn with_scheduler<T>(
        &self,
        work: impl FnOnce(&mut LoadedScheduler) -> T,
    ) -> Result<T, Refusal> {
        let mut loaded = self.scheduler.loaded.borrow_mut();
        let loaded = loaded.as_mut().ok_or_else(|| self.region.not_leader())?;
        let before = loaded.view.operators_begun();
        let result = work(loaded);
        self.carryover.operators_begun.update(|all| all + loaded.view.operators_begun() - before);
        Ok(result)
    }

    /// Replaces one of the scheduler's records, and makes the scheduler read them again.
    async fn reconfigure(&self, key: Bytes, old: Option<Bytes>, new: Bytes) -> Result<(), Refusal> {
        if !self.region.swap(key, old, Some(new)).await? {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        self.stores_have_changed();
        Ok(())
    }
}
