//! Finds the regions of keys, with their leaders and cores: in the cache, or else at the stores.
//!
//! For many keys, the region of the middle one is looked up first. The keys before that region and
//! those after it share no region, so both lists go on side by side. Each region is asked for once,
//! and up to [`LOOKUPS_MAX`] lookups share a round trip.

use super::stores::ASK_MAX;
use super::{Entry, Failure, Pause, Router};
use crate::Error;
use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::txn::RegionLocator;
use pinion_capnp::{Client as Connection, ClientError, Refusal, RegionInfo, admin};
use pinion_runtime::{compiled_once, now, spawn};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{CoreId, RegionId, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;

/// Lookups under way at most. Each is a call to several stores.
const LOOKUPS_MAX: usize = 128;

type Keys<'a> = &'a [Vec<u8>];

impl Router {
    /// The region of a stored key, from memory or from a store.
    pub(crate) async fn locate(&self, stored: &[u8]) -> Result<Rc<Entry>, Failure> {
        // The borrow ends before anything waits.
        let found = self.inner.cache.borrow().find(stored);
        match found {
            Some(entry) => Ok(entry),
            None => self.look_up(stored).await,
        }
    }

    /// The region of the keys just before a stored key. A store finds a region only by a key in it,
    /// so a miss in the cache lists all regions.
    #[compiled_once(?Send)]
    pub(crate) async fn locate_before(&self, stored: &[u8]) -> Result<Rc<Entry>, Failure> {
        let found = self.inner.cache.borrow().find_before(stored);
        if let Some(entry) = found {
            return Ok(entry);
        }
        self.look_up_all().await?;
        let found = self.inner.cache.borrow().find_before(stored);
        let missing = || Refusal::NoRegionForKey.into();
        found.ok_or_else(|| Failure::Again(missing(), Pause::Growing))
    }

    /// The region in which a call begins.
    pub(crate) async fn locate_by(&self, locator: &RegionLocator) -> Result<Rc<Entry>, Failure> {
        match locator {
            RegionLocator::Of(stored) => self.locate(stored).await,
            RegionLocator::Before(stored) => self.locate_before(stored).await,
        }
    }

    /// The region of a stored key. If the cache lacks it, the regions of the `others` are looked up
    /// too, because the caller needs them next.
    pub(crate) async fn locate_among(
        &self,
        stored: &[u8],
        others: impl FnOnce() -> Vec<Vec<u8>>,
    ) -> Result<Rc<Entry>, Failure> {
        // The borrow ends before anything waits.
        let found = self.inner.cache.borrow().find(stored);
        if let Some(entry) = found {
            return Ok(entry);
        }
        self.look_up_many(others()).await?;
        self.locate(stored).await
    }

    /// Brings the regions of these stored keys into the cache.
    fn look_up_many(&self, mut keys: Vec<Vec<u8>>) -> LocalBoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            keys.retain(|key| self.inner.cache.borrow().find(key).is_none());
            keys.sort_unstable();
            let (mut lists, mut asked) = (vec![&keys[..]], FuturesUnordered::new());
            loop {
                while asked.len() < LOOKUPS_MAX
                    && let Some(list) = lists.pop()
                {
                    if !list.is_empty() {
                        asked.push(self.look_up_middle(list));
                    }
                }
                let Some(rest) = asked.next().await else { return Ok(()) };
                lists.extend(rest?);
            }
        })
    }

    /// Looks up the region of the middle key. Returns the keys before and after that region.
    async fn look_up_middle<'a>(&self, keys: Keys<'a>) -> Result<[Keys<'a>; 2], Failure> {
        let middle = keys.len() / 2;
        let entry = self.locate(&keys[middle]).await?;
        let (before, after) = (&keys[..middle], &keys[middle + 1..]);
        Ok([
            &before[..before.partition_point(|key| !entry.region.contains(key))],
            &after[after.partition_point(|key| entry.region.contains(key))..],
        ])
    }

    /// Asks the stores for the region of a stored key; it takes the answer with the newest epoch,
    /// and among those the leader's.
    pub(crate) fn look_up<'a>(
        &'a self,
        stored: &'a [u8],
    ) -> LocalBoxFuture<'a, Result<Rc<Entry>, Failure>> {
        Box::pin(async move {
            let ask = async |connection: &Connection| {
                connection.ask(&admin::FindRegion { stored_key: stored.to_vec() }).await
            };
            let answers = self.ask_around(ask, |info| info.is_leader).await;
            if answers.as_ref().is_err_and(|error| !matches!(error, ClientError::Denied(_))) {
                // The region may be on stores that have joined since the list was read.
                self.learn_stores().await;
            }
            let answers = match answers {
                Ok(answers) => answers,
                Err(error) => return self.after_failed_lookup(stored, error),
            };
            let rank = |info: &RegionInfo| {
                let epoch = info.region.epoch;
                (epoch.version, epoch.conf_ver, info.is_leader, info.term)
            };
            let best = answers.into_iter().max_by_key(|(_, info)| rank(info));
            let Some((store, info)) = best else {
                return Err(Failure::Again(Refusal::NoRegionForKey.into(), Pause::Growing));
            };
            self.inner.stores.borrow_mut().note_core(store, info.region.id, info.core);
            let leader =
                if info.is_leader { Some(store) } else { info.leader.map(|leader| leader.store) };
            Ok(self.inner.cache.borrow_mut().insert(info.region, leader))
        })
    }

    /// Asks every store for its regions, and caches them.
    #[compiled_once(?Send)]
    pub(crate) async fn look_up_all(&self) -> Result<Vec<RegionInfo>, Failure> {
        let regions = self.every_region().await?;
        for info in &regions {
            let leader = info.leader.map(|leader| leader.store);
            self.inner.cache.borrow_mut().insert(info.region.clone(), leader);
        }
        Ok(regions)
    }

    /// Every region that any store in reach has.
    #[compiled_once(?Send)]
    async fn every_region(&self) -> Result<Vec<RegionInfo>, Failure> {
        let ask = async |connection: &Connection| regions_of(connection).await;
        let answers = self.ask_all(ask).await;
        let answers = answers.map_err(|error| Failure::Again(error, Pause::Growing))?;
        let mut best: BTreeMap<RegionId, RegionInfo> = BTreeMap::new();
        let (mut waiting, mut damaged) = (BTreeSet::new(), BTreeSet::new());
        let rank = |info: &RegionInfo| {
            (info.is_leader, info.term, info.region.epoch.version, info.applied)
        };
        for (store, regions) in answers {
            self.inner.stores.borrow_mut().note_cores(store, &regions);
            for info in regions {
                if info.waits_for_voters {
                    waiting.insert(info.region.id);
                }
                if info.is_damaged {
                    damaged.insert(info.region.id);
                }
                match best.get(&info.region.id) {
                    Some(there) if rank(there) >= rank(&info) => {}
                    _ => drop(best.insert(info.region.id, info)),
                }
            }
        }
        let mut regions: Vec<_> = best.into_values().collect();
        // Any member knows it, not only the one that is shown. Once there is a leader, it is over.
        for info in &mut regions {
            info.waits_for_voters = !info.is_leader && waiting.contains(&info.region.id);
            info.is_damaged = damaged.contains(&info.region.id);
        }
        regions.cold_sort_by(|a, b| a.region.start.cmp(&b.region.start));
        remove_merged(&mut regions);
        Ok(regions)
    }

    #[compiled_once(?Send)]
    pub(crate) async fn entry_of(&self, region: RegionId) -> Result<Rc<Entry>, Failure> {
        let found = self.inner.cache.borrow().of(region);
        if let Some(entry) = found {
            return Ok(entry);
        }
        self.look_up_all().await?;
        let found = self.inner.cache.borrow().of(region);
        found.ok_or(Failure::Final(Error::NoSuchRegion(region)))
    }

    /// The region of a stored key and the store that leads it, if they are known without asking.
    pub(crate) fn known_leader(&self, stored: &[u8]) -> Option<(StoreId, Rc<Entry>)> {
        let entry = self.inner.cache.borrow().find(stored)?;
        Some((entry.leader()?, entry))
    }

    /// The same with the core that leads it.
    pub(crate) fn known_core(&self, stored: &[u8]) -> Option<((StoreId, CoreId), Rc<Entry>)> {
        let entry = self.inner.cache.borrow().find(stored)?;
        Some((self.leading_core(&entry)?, entry))
    }

    /// The leader and the region of a raw key, if they are known without asking.
    #[inline]
    pub(crate) fn known_route(&self, key: &[u8]) -> Option<(StoreId, Rc<Entry>)> {
        let entry = self.inner.cache.borrow().find_raw(key)?;
        Some((entry.leader()?, entry))
    }

    /// The core that leads a region, if its leader is known.
    pub(crate) fn leading_core(&self, entry: &Entry) -> Option<(StoreId, CoreId)> {
        let store = entry.leader()?;
        Some((store, self.inner.stores.borrow().core_of(store, entry.region.id)))
    }

    /// The core of a store that has a region. If that is unknown, the client asks, because a batch
    /// asks for only one of its regions.
    #[inline]
    pub(crate) fn learn_core(&self, store: StoreId, entry: &Entry) -> CoreId {
        let core = self.inner.stores.borrow().known_core_of(store, entry.region.id);
        if core.is_none() {
            self.learn_cores(store, entry.region.id);
        }
        core.unwrap_or_default()
    }

    /// Asks a store, now and then and in the background, on which cores its regions are.
    pub(crate) fn learn_cores(&self, store: StoreId, region: RegionId) {
        if !self.inner.stores.borrow_mut().try_begin_refresh(store, region) {
            return;
        }
        // The traffic class of the call that raised the question has a connection already.
        let (router, scope) = (self.clone(), Scope::new(Scope::traffic_class()));
        drop(spawn(async move {
            let asked = pin!(async { regions_of(&router.store_connection(store).await?).await });
            let asked = scope.run(asked);
            let regions = router.timer().until(now() + ASK_MAX, asked).await;
            if let Some(Ok(regions)) = regions {
                router.inner.stores.borrow_mut().note_cores(store, &regions);
            }
        }));
    }
}

/// Every region of a store, page by page.
#[compiled_once(?Send)]
pub(crate) async fn regions_of(connection: &Connection) -> Result<Vec<RegionInfo>, ClientError> {
    let (mut regions, mut start) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = start {
        let page = connection.ask(&admin::Regions { start: from.clone(), limit: 0 }).await?;
        regions.extend(page.regions);
        start = page.resume;
    }
    Ok(regions)
}

/// Removes the regions that a lagging store still lists though they are merged: a later region has
/// their first key. The regions are in the order of their first keys.
fn remove_merged(regions: &mut Vec<RegionInfo>) {
    regions.dedup_by(|next, kept| {
        let (version, start) = (next.region.epoch.version, &next.region.start);
        kept.region.contains_exclusive(start) && kept.region.epoch.version > version
    });
}
