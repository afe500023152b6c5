//! Flushes the replicas of a region before its split is proposed.
//!
//! Each replica flushes when it applies a split, and the new regions have no leader until a quorum
//! has done so. These flushes leave little for that one. They only save time, so a follower that is
//! dead or slow prevents no split.

use crate::core::Core;
use crate::error::ShardError;
use crate::replica::Peer;
use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp_server::link::FlushRegion;
use pinion_runtime::time::timeout;
use pinion_runtime::{compiled_once, now};
use pinion_types::{Refusal, Region, RegionId, StoreId};
use std::pin::pin;
use std::time::Duration;

/// How long the leader waits for a quorum after its own flush.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(3);
/// A flush of fewer bytes takes little longer than that of one key.
const SMALL_BYTES: usize = 256 << 10;

/// Flushes the replicas of a region that this core leads.
///
/// Writes go on meanwhile. Their bytes get a further round, if they are less than half of those of
/// the last one. So the rounds end, and take less than twice as long as the first.
#[compiled_once(?Send)]
pub(super) async fn flush_replicas(core: &Core, peer: &Peer) -> Result<(), Refusal> {
    loop {
        let flushed_bytes = peer.tree().memtable_bytes();
        let region = peer.region().clone();
        flush_once(core, &region).await?;
        if peer.is_gone()
            || !(SMALL_BYTES..flushed_bytes / 2).contains(&peer.tree().memtable_bytes())
        {
            return Ok(());
        }
    }
}

/// Flushes this store's replica of a region for its leader.
pub(crate) async fn flush_follower(core: &Core, region: RegionId) -> Result<(), Refusal> {
    let flush = async move |core: Core| {
        core.check_failure()?;
        core.check_writes()?;
        flush_here(&core, region).await
    };
    core.on_core_of(region, flush).await
}

async fn flush_once(core: &Core, region: &Region) -> Result<(), Refusal> {
    let own = pin!(flush_here(core, region.id));
    match select(own, pin!(flush_followers(core, region))).await {
        Either::Left((own, followers)) => {
            own?;
            timeout(QUORUM_WAIT_MAX, followers).await;
            Ok(())
        }
        Either::Right(((), own)) => own.await,
    }
}

/// Waits until a quorum has answered, and then as long again for the others.
async fn flush_followers(core: &Core, region: &Region) {
    let transport = core.transport();
    let ask = async |store: StoreId| {
        let link = transport.link(store)?;
        link.ask(&FlushRegion(region.id)).await.ok().map(|()| store)
    };
    let stores = region.peers.iter().map(|member| member.store);
    let is_asked =
        |store: &StoreId| *store != core.store() && transport.reachability().is_live(*store);
    let mut answers: FuturesUnordered<_> = stores.filter(is_asked).map(ask).collect();
    let begun = now();
    let mut flushed = vec![core.store()];
    while !region.has_quorum(|member| flushed.contains(&member.store))
        && let Some(answer) = answers.next().await
    {
        flushed.extend(answer);
    }
    timeout(begun.elapsed(), answers.count()).await;
}

async fn flush_here(core: &Core, region: RegionId) -> Result<(), Refusal> {
    match core.engine().flush_region(region).await {
        // It has moved to another core, or was removed. The split finds that out by itself.
        Ok(()) | Err(pinion_engine::Error::NoSuchRegion { .. }) => Ok(()),
        Err(error) => Err(ShardError::from(error).refusal()),
    }
}
