//! Decides when a cluster adopts a stored format: a writer has requested it, and all stores accept
//! it. The same leader lets stores join, so either an older store is on the list and prevents the
//! adoption, or it is refused.

use crate::coordinator::{Coordinator, RETRY_AFTER, SystemRegion};
use crate::records::formats::FormatSet;
use crate::records::metadata;
use crate::transport::too_old;
use bytes::Bytes;
use futures_util::lock::{Mutex, MutexGuard};
use pinion_types::{Refusal, StoreId};
use std::cell::Cell;

/// The least value of the founding key in a cluster that uses zstd by default.
const FOUNDED_WITH_ZSTD: u8 = 2;

#[derive(Default)]
pub(super) struct Adoption {
    /// Held while formats are adopted, or an older store joins.
    deciding: Mutex<()>,
    /// The formats that the log has named as not accepted by a store.
    held_back: Cell<FormatSet>,
}

impl<R: SystemRegion> Coordinator<R> {
    /// Adopts those of the formats that all stores accept. Returns all formats of the cluster.
    pub(crate) async fn adopt_formats(&self, wanted: FormatSet) -> Result<FormatSet, Refusal> {
        let busy = || Refusal::ServerBusy { retry_after: RETRY_AFTER };
        let _alone = self.formats.deciding.try_lock().ok_or_else(busy)?;
        let (record, before) = self.read_formats().await?;
        let adopted = before | self.accepted_by_all(wanted - before).await?;
        if adopted == before {
            return Ok(adopted);
        }
        let is_adopted =
            self.region.swap(metadata::formats_key(), record, Some(adopted.encode())).await?;
        is_adopted.then_some(adopted).ok_or_else(busy)
    }

    /// Lets the record of users have limits and quotas, or names the store that prevents it. This
    /// store then sends data only to stores that have recorded the format.
    pub(super) async fn adopt_limits(&self) -> Result<(), Refusal> {
        let _alone = self.formats.deciding.lock().await;
        let (record, before) = self.read_formats().await?;
        let adopted = before | FormatSet::LIMITS;
        if adopted != before {
            let stores = self.accepted_by_each().await?;
            if let Some((store, _)) = stores.iter().find(|it| !it.1.contains(FormatSet::LIMITS)) {
                let store = self.transport().with_version(*store);
                return Err(Refusal::invalid(format!(
                    "{store} is of a release without limits and quotas, or does not answer: \
                     upgrade or start it first"
                )));
            }
            if !self.region.swap(metadata::formats_key(), record, Some(adopted.encode())).await? {
                return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
            }
        }
        self.region.record_formats(adopted).await
    }

    /// Refuses a new store that lacks a format of the cluster. No format that it lacks is adopted
    /// until the result is dropped.
    pub(crate) async fn admit(
        &self,
        known: FormatSet,
    ) -> Result<Option<MutexGuard<'_, ()>>, Refusal> {
        if known.contains(FormatSet::ALL | FormatSet::LIMITS) {
            return Ok(None);
        }
        let alone = self.formats.deciding.lock().await;
        let lacking = self.read_formats().await?.1 - known;
        if lacking.is_empty() {
            return Ok(Some(alone));
        }
        Err(Refusal::invalid(too_old("the new store", lacking)))
    }

    /// The record in the system region, and all formats of the cluster. Those of its first start
    /// are not in the record, but every replica's store has them.
    async fn read_formats(&self) -> Result<(Option<Bytes>, FormatSet), Refusal> {
        let record = self.region.read(&metadata::formats_key()).await?;
        let recorded = record.as_deref().map_or(Ok(FormatSet::NONE), FormatSet::decode);
        let recorded = recorded.map_err(|error| Refusal::Internal(error.to_string()))?;
        let founding = self.region.read(&metadata::founding_key()).await?;
        let is_new = founding.is_some_and(|value| value.first() >= Some(&FOUNDED_WITH_ZSTD));
        let age = if is_new { FormatSet::NEW_CLUSTER } else { FormatSet::NONE };
        Ok((record, recorded | age | self.transport().required_formats()))
    }

    async fn accepted_by_all(&self, mut wanted: FormatSet) -> Result<FormatSet, Refusal> {
        if wanted.is_empty() {
            return Ok(FormatSet::NONE);
        }
        let logged = &self.formats.held_back;
        for (store, accepted) in self.accepted_by_each().await? {
            let news = wanted - accepted - logged.get();
            if !news.is_empty() {
                logged.update(|logged| logged | news);
                log::info!(
                    "the cluster does not adopt {news} yet: store {store} is of an earlier \
                     release, has that turned off, or has not answered"
                );
            }
            wanted = wanted & accepted;
        }
        Ok(wanted)
    }

    async fn accepted_by_each(&self) -> Result<Vec<(StoreId, FormatSet)>, Refusal> {
        self.refresh_stores().await?;
        let mut accepted = self.transport().accepted_formats().await;
        accepted.push((self.store(), self.region.accepted_formats()));
        Ok(accepted)
    }

    /// Records that the cluster has known splits by load and zstd from its first start on.
    pub(super) async fn note_founding(&self) -> Result<(), Refusal> {
        let age = if self.region.knows_formats() { FOUNDED_WITH_ZSTD } else { 1 };
        self.region
            .swap(metadata::founding_key(), None, Some(Bytes::from(vec![age])))
            .await
            .map(drop)
    }
}
