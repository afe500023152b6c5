//! Splits regions, and changes their members and leaders.

use super::AdminClient;
use crate::call::Retry;
use crate::routing::{Failure, Pause};
use crate::{Error, RegionId, StoreId, Zone};
use pinion_capnp::admin::{self, CheckChange};
use pinion_capnp::{Client as Connection, ClientError, PeerChange, Refusal, RegionInfo};
use pinion_runtime::compiled_once;
use pinion_types::cold_sort::ColdSort as _;
use std::collections::BTreeMap;
use std::time::Duration;

impl AdminClient<'_> {
    /// The region that a raw key is in, as its leader has it.
    pub(crate) async fn region(&self, key: &[u8]) -> Result<RegionInfo, Error> {
        let call = admin::FindRegion { stored_key: Zone::Raw.stored(key) };
        let make_try = async |retry: &Retry| {
            let entry = self.router.locate(&call.stored_key).await?;
            let ask = async |connection: &Connection| {
                Ok(of_leader(entry.region.id, connection.ask(&call).await?)?)
            };
            self.calls.at_leader(&entry, false, retry, ask).await
        };
        self.calls.retry().run(make_try).await
    }

    /// Splits regions at callers' keys, one region after the other in order of their keys, each at
    /// all of its keys or not at all: what was split before a refusal stays so.
    pub(crate) async fn split_in(
        &self,
        zone: Zone,
        keys: &[Vec<u8>],
    ) -> Result<Vec<RegionInfo>, Error> {
        let mut retry = Retry::new(self.calls.timeout());
        let mut rest = keys.to_vec();
        rest.cold_sort();
        rest.dedup();
        let mut made: BTreeMap<RegionId, RegionInfo> = BTreeMap::new();
        if rest.is_empty() {
            return Err(Refusal::invalid("a split takes a key at least").into());
        }
        while !rest.is_empty() {
            let make_try = async |retry: &Retry| self.split_region(zone, &rest, retry).await;
            let (done, regions) = retry.run(make_try).await?;
            rest.drain(..done);
            made.extend(regions.into_iter().map(|info| (info.region.id, info)));
        }
        let mut made: Vec<_> = made.into_values().collect();
        made.cold_sort_by(|a, b| a.region.start.cmp(&b.region.start));
        Ok(made)
    }

    /// Splits the region of the first key, at all of the keys that are in it. How many they are,
    /// and the regions.
    #[compiled_once(?Send)]
    async fn split_region(
        &self,
        zone: Zone,
        keys: &[Vec<u8>],
        retry: &Retry,
    ) -> Result<(usize, Vec<RegionInfo>), Failure> {
        let stored: Vec<_> = keys.iter().map(|key| zone.stored_start(key)).collect();
        let entry = self.router.locate(&stored[0]).await?;
        // A key that is a border already goes alone: the store then keeps that border for good.
        let count = match stored[0] == entry.region.start {
            true => 1,
            false => stored.iter().take_while(|key| entry.region.contains(key)).count(),
        };
        let call = async |connection: &Connection| {
            connection.ask(&admin::Split { keys: keys[..count].to_vec(), zone }).await
        };
        let regions = self.calls.at_leader(&entry, true, retry, call).await?;
        for info in &regions {
            self.router.note_region(info.region.clone(), entry.target(0));
        }
        Ok((count, regions))
    }

    /// Changes who keeps a region: all changes or none.
    pub(crate) async fn change_peers(
        &self,
        region: RegionId,
        changes: &[PeerChange],
    ) -> Result<RegionInfo, Error> {
        let call = async |connection: &Connection| {
            connection.ask(&admin::ChangePeers { region, changes: changes.to_vec() }).await
        };
        self.at_region(region, self.calls.options().admin_timeout, call).await
    }

    /// Makes a region's peer on a store its leader, and waits until it serves.
    pub(crate) async fn transfer_leader(&self, region: RegionId, to: StoreId) -> Result<(), Error> {
        let call = async |connection: &Connection| {
            connection.ask(&admin::TransferLeader { region, to }).await
        };
        let make_try = async |retry: &Retry| {
            let entry = self.router.entry_of(region).await?;
            let asked = entry.target(retry.tries);
            self.calls.at_leader(&entry, true, retry, call).await?;
            if asked == Some(to) {
                return Ok(());
            }
            // Only the new leader can confirm that it serves.
            entry.set_leader(to);
            Err(Failure::Again(Refusal::NotLeader { region, leader: None }.into(), Pause::Growing))
        };
        self.calls.retry().run(make_try).await
    }

    /// Fails if a change would, and changes nothing.
    pub(crate) async fn check_change(&self, change: CheckChange) -> Result<u64, Error> {
        let region = match &change {
            CheckChange::Peers(call) => Some(call.region),
            CheckChange::Leader(call) => Some(call.region),
            _ => None,
        };
        let ask = async |connection: &Connection| connection.ask(&change).await;
        match region {
            Some(region) => self.at_region(region, self.calls.timeout(), ask).await,
            None => self.calls.at_system_region(ask).await,
        }
    }

    /// Has a region's leader do something.
    async fn at_region<T>(
        &self,
        region: RegionId,
        timeout: Duration,
        call: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        let make_try = async |retry: &Retry| {
            self.calls.at_leader(&self.router.entry_of(region).await?, true, retry, &call).await
        };
        Retry::new(timeout).run(make_try).await
    }
}

/// Accepts a store's description of a region only from the leader. A follower's may be out of date.
fn of_leader(asked: RegionId, info: RegionInfo) -> Result<RegionInfo, Refusal> {
    match info {
        info if info.is_leader => Ok(info),
        info if info.region.id == asked => {
            Err(Refusal::NotLeader { region: asked, leader: info.leader })
        }
        // It has the key in a region that is older or newer than the one that it was asked for.
        _ => Err(Refusal::RegionNotFound(asked)),
    }
}
