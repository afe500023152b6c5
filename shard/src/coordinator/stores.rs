//! The list of stores in the cluster metadata: stores that join, move and leave. Also new ids.

use crate::coordinator::{Coordinator, RETRY_AFTER, SystemRegion, TRIES_MAX, damaged};
use crate::records::metadata::{self, StoreEntry};
use crate::transport::{is_any, meet};
use pinion_runtime::time::timeout;
use pinion_types::{Oversized, Refusal, StoreId, StoreRecord};
use std::time::Duration;

/// A new store may have the address of another one. This is how long that one may take to answer
/// that it still runs there.
const RUNNING_MAX: Duration = Duration::from_millis(500);

/// The greatest size of the list of stores, in bytes.
const METADATA_BYTES_MAX: usize = 16 << 20;

impl<R: SystemRegion> Coordinator<R> {
    pub(crate) async fn store_records(&self) -> Result<Vec<StoreRecord>, Refusal> {
        let entries = self.entries().await?;
        let settings = self.store_settings().await?;
        let record = |(id, entry): (StoreId, StoreEntry)| StoreRecord {
            is_removed: settings.get(&id).is_some_and(|of_store| of_store.removed),
            ..entry.into_record(id)
        };
        Ok(entries.into_iter().map(record).collect())
    }

    /// Brings this core's copy of the list up to date, before a decision that needs all stores.
    /// After a restart or an election, the copy may lack the store that joined last.
    pub(super) async fn refresh_stores(&self) -> Result<(), Refusal> {
        self.region.learn_stores(&Box::pin(self.store_records()).await?);
        Ok(())
    }

    /// Adds a store to the cluster. A store that asks again with the same token gets the same id.
    /// One with a certificate gets the id of that, or nothing.
    pub(crate) async fn enter(
        &self,
        token: u64,
        addresses: Vec<String>,
        id: Option<StoreId>,
    ) -> Result<StoreId, Refusal> {
        check_addresses(&addresses)?;
        for _ in 0..TRIES_MAX {
            let entries = self.entries().await?;
            let is_own = |(store, entry): &&(StoreId, StoreEntry)| {
                entry.token == token && id.is_none_or(|id| id == *store)
            };
            if let Some((store, _)) = entries.iter().find(is_own) {
                self.note_addresses(*store, addresses).await?;
                return Ok(*store);
            }
            if let Some(id) = id.filter(|id| self.used_ids(&entries).any(|used| used == *id)) {
                return Err(Refusal::invalid(format!(
                    "the certificate is for store {id}, and that id is taken: a new store needs a \
                     new certificate, even in the place of one that has lost its disk"
                )));
            }
            self.check_others_are_reached(&entries)?;
            if let Some((store, entry)) = holder(&entries, &addresses) {
                if let Some(address) = self.find_running(*store, &entry.addresses).await {
                    return Err(Refusal::invalid(format!(
                        "store {store} runs at {address}, which the new store gives as its own \
                         address"
                    )));
                }
                log::info!("store {store} has lost its disk: a new store is at its address");
                self.note_addresses(*store, Vec::new()).await?;
                continue;
            }
            let members = entries.iter().filter(|(_, entry)| !entry.addresses.is_empty());
            if members.count() >= metadata::STORES_MAX || entries.len() >= metadata::ENTRIES_MAX {
                return Err(Refusal::invalid(format!(
                    "a cluster has {} stores at most",
                    metadata::STORES_MAX
                )));
            }
            let last = self.used_ids(&entries).max().unwrap_or_default();
            let store = id.unwrap_or(StoreId(last.0 + 1));
            let entry = StoreEntry { token, version: 1, addresses: addresses.clone() };
            if self.region.swap(metadata::store_key(store), None, Some(entry.encode())).await? {
                log::info!("store {store} joins the cluster");
                self.stores_have_changed();
                return Ok(store);
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// The ids of all stores that there have been. The first store may not be in the metadata yet,
    /// nor may those that joined last if the cluster has gone on without a majority.
    pub(super) fn used_ids(
        &self,
        entries: &[(StoreId, StoreEntry)],
    ) -> impl Iterator<Item = StoreId> {
        entries
            .iter()
            .map(|(store, _)| *store)
            .chain(self.transport().stores().others())
            .chain([self.store()])
    }

    /// Refuses a new store if the address of another one means every address of its host, such as
    /// 0.0.0.0. The new store would connect to itself.
    fn check_others_are_reached(&self, entries: &[(StoreId, StoreEntry)]) -> Result<(), Refusal> {
        let own = (self.store(), self.transport().stores().own_addresses());
        let others = entries.iter().filter(|(store, _)| *store != self.store());
        let others = others.map(|(store, entry)| (*store, entry.addresses.clone()));
        let mut listed = others.chain([own]);
        match listed.find(|(_, addresses)| addresses.iter().any(|address| is_any(address))) {
            Some((store, addresses)) => Err(Refusal::invalid(format!(
                "no store can join while store {store} gives {} as its address, which the others \
                 can't reach: start it with --advertise HOST",
                addresses.join(",")
            ))),
            None => Ok(()),
        }
    }

    /// The first of these addresses at which the store answers.
    async fn find_running(&self, store: StoreId, addresses: &[String]) -> Option<String> {
        let first = addresses.first()?;
        let credentials = self.transport().credentials();
        let (_, _, info) = timeout(RUNNING_MAX, meet(first, credentials)).await?.ok()?;
        (info.store == store && info.cluster == self.cluster()).then(|| first.clone())
    }

    pub(crate) async fn note_addresses(
        &self,
        store: StoreId,
        addresses: Vec<String>,
    ) -> Result<(), Refusal> {
        // Without an address, the store leaves.
        if !addresses.is_empty() {
            check_addresses(&addresses)?;
        }
        for _ in 0..TRIES_MAX {
            let there = self.region.read(&metadata::store_key(store)).await?;
            let mut entry = match &there {
                Some(bytes) => StoreEntry::decode(bytes).map_err(damaged)?,
                // The first store has founded the cluster, and has no entry yet.
                None if store == StoreId(1) || self.region.id_floor() > 0 => StoreEntry::default(),
                None => {
                    return Err(Refusal::invalid(format!("store {store} is not of this cluster")));
                }
            };
            if entry.addresses == addresses {
                return Ok(());
            }
            if self.settings_of(store).await?.removed {
                return Err(Refusal::invalid(format!(
                    "store {store} was removed from the cluster, and its replicas were replaced"
                )));
            }
            if there.is_none() && self.region.id_floor() == 0 {
                self.note_founding().await?;
            }
            entry.version += 1;
            entry.addresses.clone_from(&addresses);
            if self.region.swap(metadata::store_key(store), there, Some(entry.encode())).await? {
                self.stores_have_changed();
                return Ok(());
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    pub(crate) async fn give_ids(&self, count: u64) -> Result<u64, Refusal> {
        /// More than any split needs. An id is never given out again.
        const IDS_AT_ONCE_MAX: u64 = 1 << 20;
        if count > IDS_AT_ONCE_MAX {
            let what = Oversized::other("the number of new ids");
            return Err(Refusal::TooLarge { what, limit: IDS_AT_ONCE_MAX, got: count });
        }
        for _ in 0..TRIES_MAX {
            let there = self.region.read(&metadata::ids_key()).await?;
            let first = match &there {
                Some(bytes) => metadata::decode_id(bytes).map_err(damaged)?,
                // The first ids were given out when the cluster was founded.
                None => metadata::FIRST_IDS_END + 1,
            };
            let first = first.max(self.region.first_unused_id());
            let next = first
                .checked_add(count)
                .ok_or_else(|| Refusal::invalid("there are no such ids"))?;
            if self.region.swap(metadata::ids_key(), there, Some(metadata::encode_id(next))).await?
            {
                return Ok(first);
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// All stores in the metadata, in the order of their ids.
    pub(super) async fn entries(&self) -> Result<Vec<(StoreId, StoreEntry)>, Refusal> {
        self.region.confirm().await?;
        let range = metadata::stores_range();
        let scanned = self.region.scan(range, metadata::ENTRIES_MAX, METADATA_BYTES_MAX).await?;
        let entry = |(key, value): (&[u8], &[u8])| {
            let store = metadata::store_of(key)
                .ok_or_else(|| Refusal::Internal("a key of no store".into()))?;
            Ok((store, StoreEntry::decode(value).map_err(damaged)?))
        };
        scanned.pairs.iter().map(entry).collect()
    }
}

fn check_addresses(addresses: &[String]) -> Result<(), Refusal> {
    match StoreEntry::is_sound(addresses) {
        true => Ok(()),
        false => Err(Refusal::invalid("a store has 1 to 256 addresses, each of 256 bytes at most")),
    }
}

/// The store that has one of these addresses, according to the metadata.
fn holder<'a>(
    entries: &'a [(StoreId, StoreEntry)],
    addresses: &[String],
) -> Option<&'a (StoreId, StoreEntry)> {
    let listens =
        |entry: &StoreEntry| entry.addresses.iter().any(|there| addresses.contains(there));
    entries.iter().find(|(_, entry)| listens(entry))
}
