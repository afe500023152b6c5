//! The scheduler at work, on the core that has the leader of the system region.
//!
//! The rules are in the crate `pinion-scheduler`. What it knows of regions is in memory alone: a
//! new leader of the system region hears it from the stores within a few seconds. Steps are in the
//! answers to heartbeats. An answer leaves only while this store is sure to lead the system region,
//! so a scheduler that was replaced directs nobody.

pub(crate) mod admin;
pub(crate) mod borders;
pub(crate) mod merges;
pub(crate) mod operator_log;
pub(crate) mod settings;

use crate::cluster::system_region::ClusterCall;
use crate::coordinator::oracle::{damaged, monotonic, wall_ms};
use crate::coordinator::scheduler::operator_log::OperatorLog;
use crate::coordinator::scheduler::settings::{AllSettings, unsplit_rules};
use crate::core::Shard;
use crate::core::merges::ScheduledMerges;
use crate::core::placement::PresentScheduler;
use crate::records::metadata::{self, StoreEntry};
use crate::replica::{Peer, ScanLimits};
use bytes::Bytes;
use pinion_capnp::system_records::{ClusterSettings, PlacementRules, StoreSettings, SystemRecord};
use pinion_runtime::time::timeout;
use pinion_scheduler::view::{StoreConfig, StoreState};
use pinion_scheduler::{ClusterView, Directions, Rule, Settings, StoreReport};
use pinion_types::{ColumnFamily, Refusal, RegionId, StoreId, Term};
use std::collections::BTreeMap;
use std::rc::Rc;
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
/// How long an administrator's call waits for the scheduler to hear of it.
const HOLD_WAIT: Duration = Duration::from_millis(500);

/// The name under which the end of `balance_off_for` is kept.
pub(crate) const BALANCE_OFF_UNTIL: &str = "balance_off_until";

/// Bytes of all stores' settings at most.
const SETTINGS_BYTES_MAX: usize = 4 << 20;
/// When a caller should come back that found the scheduler beginning.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);

impl Shard {
    /// Takes in a heartbeat, and says what the store is to do. `peer` leads the system region on
    /// this core.
    pub(crate) async fn take_heartbeat(
        &self,
        peer: &Rc<Peer>,
        StoreReport { mut heartbeat, load, .. }: StoreReport,
    ) -> Result<Directions, Refusal> {
        self.load_scheduler(peer, heartbeat.store).await?;
        // Calls for timestamps must not wait until a long heartbeat is taken in.
        while self.with_scheduler(peer, |it| it.view.hear_part(&mut heartbeat, monotonic()))? {
            pinion_runtime::yield_now().await;
        }
        self.wait_until_readable(peer).await?;
        self.with_scheduler(peer, |present| {
            let (now, store) = (monotonic(), heartbeat.store);
            let silent_for = now.saturating_sub(present.counted);
            if silent_for >= COUNT_EVERY {
                present.counted = now;
                present.view.pass_time(silent_for, now);
            }
            let ended = present.view.operators_ended();
            let heard = present.view.hear(heartbeat, now);
            let heard = heard.map_err(|error| Refusal::invalid(error.to_string()))?;
            if let Some(load) = load {
                present.view.hear_load(store, load);
            }
            // An operator that has ended leaves its snapshot slots to the next one.
            let has_room = present.view.operators_ended() > ended;
            let early =
                if has_room { PLAN_EVERY.saturating_sub(PLAN_AGAIN) } else { Duration::ZERO };
            if now + early >= present.next_plan {
                let has_more = present.view.plan(now, PLAN_BUDGET);
                present.next_plan = now + if has_more { PLAN_AGAIN } else { PLAN_EVERY };
            }
            present.log.follow(&present.view, now);
            Ok(present.view.directions_for(store, heard, now))
        })?
    }

    /// Notes that a store lives that may be too old to send heartbeats.
    pub(crate) fn note_sign_of_life(&self, peer: &Peer, store: StoreId) {
        // Without a scheduler there is nobody who waits for the store.
        let _ = self.with_scheduler(peer, |present| present.view.note_sign_of_life(store));
    }

    /// Leaves a region alone that an administrator is about to change.
    pub(crate) async fn hold_region_here(
        &self,
        peer: &Rc<Peer>,
        region: RegionId,
    ) -> Result<(), Refusal> {
        self.load_scheduler(peer, self.0.store).await?;
        let now = monotonic();
        self.with_scheduler(peer, |present| present.view.hold(region, now + HELD_FOR, now))?;
        self.wait_until_readable(peer).await
    }

    /// Tells the scheduler that an administrator is about to change a region. If it can't be
    /// reached, it can't interfere either.
    pub(crate) async fn hold_region(&self, region: RegionId) {
        if self.0.limits.replicas > 0 {
            let told = self.ask_system_region(ClusterCall::HoldRegion(region));
            if timeout(HOLD_WAIT, told).await.is_none() {
                log::debug!("region {region}: the scheduler has not heard of the change");
            }
        }
    }

    /// The list of stores has changed: the scheduler reads it before it goes on.
    pub(crate) fn stores_have_changed(&self) {
        if let Some(present) = &mut *self.0.placement.scheduler.borrow_mut() {
            present.stores_read = None;
        }
    }

    /// The settings that are in the cluster metadata, and what follows from them.
    pub(crate) async fn read_settings(
        &self,
        peer: &Rc<Peer>,
    ) -> Result<((Option<Bytes>, ClusterSettings), AllSettings), Refusal> {
        let there = self.read_metadata(peer, &metadata::settings_key()).await?;
        let kept = ClusterSettings::decode(there.as_deref()).map_err(|error| damaged(&error))?;
        let mut settings = AllSettings::defaults(self, peer).await?;
        for (name, value) in &kept.0 {
            if name == BALANCE_OFF_UNTIL {
                let left = value.saturating_sub(self.scheduler_seconds());
                settings.first.balance_off_for = Duration::from_secs(left);
            } else if let Err(error) = settings.set(name, *value) {
                // Another version of the program may know it.
                log::debug!("a setting of the cluster is not used: {error}");
            }
        }
        Ok(((there, kept), settings))
    }

    /// The time by which the scheduler's settings end, in seconds since the Unix epoch.
    pub(crate) fn scheduler_seconds(&self) -> u64 {
        self.agreed_ms().unwrap_or_else(wall_ms) / 1000
    }

    /// The rules for ranges of keys that are in the cluster metadata.
    pub(crate) async fn read_rules(
        &self,
        peer: &Rc<Peer>,
    ) -> Result<(Option<Bytes>, Vec<Rule>), Refusal> {
        let there = self.read_metadata(peer, &metadata::rules_key()).await?;
        let kept = PlacementRules::decode(there.as_deref()).map_err(|error| damaged(&error))?;
        Ok((there, kept.0))
    }

    /// The settings as this store has them by itself.
    pub(crate) fn own_settings(&self) -> Settings {
        Settings {
            replicas: self.0.limits.replicas,
            split_size_bytes: match self.0.limits.region_split_bytes {
                0 => Settings::default().split_size_bytes,
                bytes => bytes,
            },
            ..Settings::default()
        }
    }

    /// Begins to be the scheduler, if that is new in this term, and reads the list of stores if it
    /// may have changed.
    pub(crate) async fn load_scheduler(
        &self,
        peer: &Rc<Peer>,
        asked_by: StoreId,
    ) -> Result<(), Refusal> {
        let term = peer.term();
        let is_fresh = {
            let present = self.0.placement.scheduler.borrow();
            let present = present.as_ref().filter(|present| present.term == term);
            present.is_some_and(|present| {
                let read = present.stores_read;
                let is_recent = |read| monotonic().saturating_sub(read) < STORES_EVERY;
                read.is_some_and(is_recent) && present.view.has_store(asked_by)
            })
        };
        if is_fresh {
            return Ok(());
        }
        let entries = self.entries(peer).await?;
        let of_stores = self.store_settings(peer).await?;
        let settings = self.read_settings(peer).await?.1;
        let (record, rules) = self.read_rules(peer).await?;
        let unsplit = unsplit_rules(record.as_deref())?;
        if peer.term() != term {
            return Err(peer.not_leader());
        }
        let emptied = self.take_stores(term, settings.first, entries, &of_stores);
        self.with_scheduler(peer, |present| {
            present.view.set_rules(rules);
            present.view.set_unsplit_rules(unsplit.0);
            present.view.set_more_settings(settings.more);
        })?;
        for store in emptied {
            // If it comes back, it is told so, and touches nothing: its disk may hold the last copy
            // of something.
            self.change_store(peer, store, |settings| settings.removed = true).await?;
        }
        Ok(())
    }

    /// Gives the scheduler of this term the stores as the cluster metadata have them. Returns those
    /// that have left and are empty.
    fn take_stores(
        &self,
        term: Term,
        settings: Settings,
        entries: Vec<(StoreId, StoreEntry)>,
        of_stores: &BTreeMap<StoreId, StoreSettings>,
    ) -> Vec<StoreId> {
        let (now, mut there) = (monotonic(), self.0.placement.scheduler.borrow_mut());
        if there.as_ref().is_none_or(|present| present.term != term) {
            let begun = there.as_ref().map_or(0, |earlier| earlier.view.operators_begun());
            self.0.metrics.earlier_operators.update(|earlier| earlier + begun);
            *there = Some(PresentScheduler {
                term,
                view: ClusterView::new(settings.clone(), now),
                stores_read: None,
                counted: now,
                next_plan: now,
                log: OperatorLog::default(),
                merges: ScheduledMerges::default(),
            });
        }
        let present = there.as_mut().expect("it was just made");
        present.stores_read = Some(now);
        present.view.set_settings(settings);
        // The first store may not be in the metadata yet.
        if entries.first().is_none_or(|(store, _)| *store != StoreId(1)) {
            present.view.configure_store(StoreId(1), StoreConfig::default(), now);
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
            let labels = own.map(|own| own.labels.clone()).unwrap_or_default();
            present.view.configure_store(store, StoreConfig { state, labels }, now);
        }
        present.view.emptied_stores()
    }

    /// The settings that administrators have given a store.
    pub(crate) async fn settings_of(
        &self,
        peer: &Rc<Peer>,
        store: StoreId,
    ) -> Result<StoreSettings, Refusal> {
        let there = self.read_metadata(peer, &metadata::store_settings_key(store)).await?;
        StoreSettings::decode(there.as_deref()).map_err(|error| damaged(&error))
    }

    /// What administrators have set of single stores.
    pub(crate) async fn store_settings(
        &self,
        peer: &Rc<Peer>,
    ) -> Result<BTreeMap<StoreId, StoreSettings>, Refusal> {
        let (start, end) = metadata::store_settings_range();
        let limits = ScanLimits {
            pairs: metadata::ENTRIES_MAX,
            bytes: SETTINGS_BYTES_MAX,
            entries: None,
            keys_only: false,
            reverse: false,
        };
        let scanned = peer.scan(ColumnFamily::Default, &start, &end, limits).await;
        let scanned = scanned.map_err(|error| error.refusal())?;
        let settings = |(key, value): &(Vec<u8>, Vec<u8>)| {
            let store = metadata::store_of_settings(key)
                .ok_or_else(|| Refusal::Internal("a key of no store's settings".into()))?;
            Ok((store, StoreSettings::decode(Some(value)).map_err(|error| damaged(&error))?))
        };
        scanned.pairs.iter().map(settings).collect()
    }

    /// Changes what administrators have set of a store.
    pub(crate) async fn change_store(
        &self,
        peer: &Rc<Peer>,
        store: StoreId,
        change: impl FnOnce(&mut StoreSettings),
    ) -> Result<(), Refusal> {
        let key = metadata::store_settings_key(store);
        let there = self.read_metadata(peer, &key).await?;
        let before = StoreSettings::decode(there.as_deref()).map_err(|error| damaged(&error))?;
        let mut settings = before.clone();
        change(&mut settings);
        if settings == before {
            return Ok(());
        }
        let new = settings.encode_over(there.as_deref()).map_err(|error| damaged(&error))?;
        if !self.swap(peer, key, there, new).await? {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        log::info!("store {store} is set to {settings:?}");
        self.stores_have_changed();
        Ok(())
    }

    /// Looks at the scheduler of this term.
    pub(crate) fn with_scheduler<T>(
        &self,
        peer: &Peer,
        look: impl FnOnce(&mut PresentScheduler) -> T,
    ) -> Result<T, Refusal> {
        let mut present = self.0.placement.scheduler.borrow_mut();
        let present = present.as_mut().filter(|present| present.term == peer.term());
        present.map(look).ok_or_else(|| peer.not_leader())
    }
}
