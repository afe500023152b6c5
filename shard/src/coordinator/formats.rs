//! Decides when a cluster adopts a stored format: a writer has requested it, and all stores accept
//! it. The same leader lets stores join, so either an older store is on the list and prevents the
//! adoption, or it is refused.

use crate::cluster::formats::StoreFormats;
use crate::cluster::system_region::{ClusterCall, RETRY_AFTER};
use crate::core::Shard;
use crate::records::formats::FormatSet;
use crate::records::metadata;
use crate::replica::Peer;
use crate::transport::too_old;
use bytes::Bytes;
use futures_util::lock::MutexGuard;
use pinion_types::{CoreId, Refusal};
use std::rc::Rc;
use std::time::Duration;

/// The least value of the founding key in a cluster that uses zstd by default.
pub(crate) const FOUNDED_WITH_ZSTD: u8 = 2;
/// How often a store asks for a format that it has not got.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// Asks for the formats that the core's writers request. Core 0 asks for all cores.
pub(crate) async fn pass_requests_on(shard: Shard) {
    let (writers, choice) = (shard.engine().formats(), shard.0.formats.choice.get());
    // The leader's last answer, which says whether the cluster is new.
    let mut cluster = None;
    loop {
        let wanted = FormatSet::matching(|it| writers.is_wanted(it) && !writers.is_allowed(it))
            & choice.written(cluster.unwrap_or(FormatSet::NEW_CLUSTER));
        if wanted.is_empty() {
            writers.next_request().await;
        } else if shard.core() == CoreId(0) {
            let wanted = wanted & choice.written(cluster.unwrap_or_default());
            let answer = Box::pin(ask(&shard, wanted)).await.ok();
            cluster = answer.or(cluster);
            if !answer.is_some_and(|adopted| adopted.contains(wanted)) {
                pinion_runtime::pause(ASK_EVERY).await;
            }
        } else {
            shard.tell(CoreId(0), move |shard| {
                for format in wanted.formats() {
                    shard.engine().formats().request(format);
                }
            });
            writers.next_request().await;
        }
    }
}

async fn ask(shard: &Shard, wanted: FormatSet) -> Result<FormatSet, Refusal> {
    let adopted = shard.ask_system_region(ClusterCall::AdoptFormats(wanted)).await?.formats()?;
    StoreFormats(shard).record(adopted).await.map(|()| adopted)
}

/// The decisions of the system region's leader.
#[derive(Clone, Copy)]
pub(crate) struct Adoption<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) system: &'a Rc<Peer>,
}

impl<'a> Adoption<'a> {
    /// Adopts those of the formats that all stores accept. Returns all formats of the cluster.
    pub(crate) async fn adopt(self, wanted: FormatSet) -> Result<FormatSet, Refusal> {
        let Self { shard, system } = self;
        let busy = || Refusal::ServerBusy { retry_after: RETRY_AFTER };
        let _alone = shard.0.formats.deciding.try_lock().ok_or_else(busy)?;
        let term = system.term();
        let (record, before) = self.read().await?;
        let adopted = before | self.accepted_by_all(wanted - before).await?;
        if adopted == before {
            return Ok(adopted);
        }
        // In another term, another leader may have let a store join.
        let is_adopted = system.term() == term
            && shard.swap(system, metadata::formats_key(), record, adopted.encode()).await?;
        is_adopted.then_some(adopted).ok_or_else(busy)
    }

    /// Refuses a new store that lacks a format of the cluster. No format that it lacks is adopted
    /// until the result is dropped.
    pub(crate) async fn admit(
        self,
        known: FormatSet,
    ) -> Result<Option<MutexGuard<'a, ()>>, Refusal> {
        if known.contains(FormatSet::ALL) {
            return Ok(None);
        }
        let alone = self.shard.0.formats.deciding.lock().await;
        let lacking = self.read().await?.1 - known;
        if lacking.is_empty() {
            return Ok(Some(alone));
        }
        Err(Refusal::invalid(too_old("the new store", lacking)))
    }

    /// The record in the system region, and all formats of the cluster. Those of its first start
    /// are not in the record, but every replica's store has them.
    async fn read(self) -> Result<(Option<Bytes>, FormatSet), Refusal> {
        let Self { shard, system } = self;
        let record = shard.read_metadata(system, &metadata::formats_key()).await?;
        let recorded = record.as_deref().map_or(Ok(FormatSet::NONE), FormatSet::decode);
        let recorded = recorded.map_err(|error| Refusal::Internal(error.to_string()))?;
        let founding = shard.read_metadata(system, &metadata::founding_key()).await?;
        let is_new = founding.is_some_and(|value| value.first() >= Some(&FOUNDED_WITH_ZSTD));
        let age = if is_new { FormatSet::NEW_CLUSTER } else { FormatSet::NONE };
        Ok((record, recorded | age | shard.0.transport.required_formats()))
    }

    async fn accepted_by_all(self, mut wanted: FormatSet) -> Result<FormatSet, Refusal> {
        let Self { shard, system } = self;
        if wanted.is_empty() {
            return Ok(FormatSet::NONE);
        }
        shard.learn_stores(&shard.stores_here(system).await?);
        let own = (shard.store(), StoreFormats(shard).accepted());
        let logged = &shard.0.formats.held_back;
        for (store, accepted) in shard.0.transport.accepted_formats().await.into_iter().chain([own])
        {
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
}
