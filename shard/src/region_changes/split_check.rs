//! Splitting regions that have become too large. Their leaders do this by themselves.
//!
//! Checking a region's size adds up what is known of its tables in memory; nothing is read from
//! disk. Only for a region that is too large the split key is searched: the indexes of the tables
//! show where half of the bytes are, and one seek finds the next key. Each core splits one region
//! at a time, at most one every [`LOOK_EVERY`]. Superseded versions do not count. Otherwise a
//! region whose keys are overwritten all the time would be split again and again.
//! Nor do the value records of past versions, up to [`REPLACED_FACTOR_MAX`] times the limit.
//!
//! All versions of a transactional key stay in one region. The system region is never split.

use crate::core::survey::Survey;
use crate::error::ShardError;
use crate::region_changes::RegionChanges;
use crate::replica::Peer;
use pinion_engine::tree::{Tree, TreeSize};
use pinion_runtime::Instant;
use pinion_scheduler::merge::SplitCause;
use pinion_txn::LockTable;
use pinion_types::key::{Escaped, Zone, inseparable};
use pinion_types::map::HashMap;
use pinion_types::{ColumnFamily, Refusal, Region, RegionId};
use std::rc::Rc;
use std::time::Duration;

/// How often the sizes are checked.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long to leave a region alone that could not be divided, for example because it has a few
/// giant keys.
const REST: Duration = Duration::from_mins(1);
/// Each half must have at least this fraction of the bytes: one part in so many.
const PARTS_MAX: u64 = 8;
/// Replaced values count where they exceed so many times the size at which a region is split. Too
/// small: overwrites split regions. Too large: snapshots and compactions take long.
const REPLACED_FACTOR_MAX: u64 = 3;

impl RegionChanges {
    /// Splits the regions that this core leads and that are too large, the largest first. Runs
    /// until the core stops.
    pub(crate) async fn split_large_regions(self) {
        let mut resting: HashMap<RegionId, Instant> = HashMap::default();
        let mut large = Survey::default();
        loop {
            pinion_runtime::pause(LOOK_EVERY).await;
            resting.retain(|_, begun| begun.elapsed() < REST);
            large.update(self.core.regions(), |peer| self.is_large(peer).then_some(()));
            let candidates = large.facts().keys().filter(|id| !resting.contains_key(*id));
            let candidates =
                candidates.filter_map(|id| self.core.peer(*id)).filter(|it| self.is_large(it));
            let Some(peer) = candidates.max_by_key(|peer| peer.tree().size().lasting_bytes) else {
                continue;
            };
            match self.split_in_two(&peer).await {
                Ok(true) => {}
                Ok(false) => {
                    log::debug!("region {} is too large and can't be parted", peer.id());
                    resting.insert(peer.id(), pinion_runtime::now());
                }
                // The next check tries again.
                Err(error) => {
                    log::debug!("region {} is too large and is not split: {error}", peer.id());
                }
            }
        }
    }

    /// Whether this core leads the region, may split it now, and the region is too large.
    fn is_large(&self, peer: &Peer) -> bool {
        let is_ours = peer.serves() && !peer.is_joint() && !peer.is_gone() && !peer.is_installing();
        let is_over = |size: TreeSize| {
            let limits = self.core.limits();
            (limits.region_split_bytes > 0 && has_bytes(peer, size, limits.region_split_bytes))
                || (limits.region_split_keys > 0 && size.lasting_keys >= limits.region_split_keys)
        };
        is_ours && is_over(peer.tree().size()) && may_be_split(&peer.region())
    }

    /// Splits a region near its middle. Returns `false` if that is not possible and the region
    /// should be left alone for a while.
    async fn split_in_two(&self, peer: &Rc<Peer>) -> Result<bool, Refusal> {
        // A table has only one version of a key that the memtable may have many of, so the flush
        // corrects the size.
        let flushed = self.core.engine().flush_region(peer.id()).await;
        flushed.map_err(|error| ShardError::from(error).refusal())?;
        if !self.is_large(peer) {
            return Ok(true);
        }
        let region = peer.region().clone();
        let found = split_key(&peer.tree(), &region).await.map_err(|error| error.refusal())?;
        let Some(key) = found else { return Ok(false) };
        log::info!("region {} is too large and is split at {}", peer.id(), Escaped(&key));
        let made = self.split_here(peer.id(), vec![key], Some(SplitCause::Size)).await?;
        self.size_splits.update(|count| count + 1);
        self.spread(&made).await;
        Ok(true)
    }
}

/// Whether a region of this size has `limit` bytes that count.
fn has_bytes(peer: &Peer, size: TreeSize, limit: u64) -> bool {
    let exempt = || replaced_bytes(peer).min(limit.saturating_mul(REPLACED_FACTOR_MAX));
    size.lasting_bytes >= limit && size.bytes().saturating_sub(exempt()) >= limit
}

/// The space of a region's replaced large values, if they compress like the rest of their family.
fn replaced_bytes(peer: &Peer) -> u64 {
    let replaced = peer.with_locks(LockTable::replaced_values).bytes;
    if replaced == 0 {
        return 0;
    }
    let (mut stored, mut raw) = (1, 1);
    for table in &peer.tree().state().tables {
        if table.family() == Some(ColumnFamily::Default) {
            stored += u128::from(table.meta.file_len);
            raw += u128::from(table.meta.raw_key_bytes + table.meta.raw_value_bytes);
        }
    }
    u64::try_from(u128::from(replaced) * stored.min(raw) / raw).unwrap_or(replaced)
}

/// Whether regions of this zone may be split. The system's own data must stay in one region.
fn may_be_split(region: &Region) -> bool {
    let zones = [Zone::Raw, Zone::Transactional];
    region.start.first().is_some_and(|first| zones.iter().any(|zone| zone.prefix() == *first))
}

/// The key at which to split the region so that both halves get enough bytes. `None` if there is
/// none.
async fn split_key(tree: &Tree, region: &Region) -> Result<Option<Vec<u8>>, ShardError> {
    let whole = tree.approximate_size(&region.start, &region.end);
    let parts = |key: &[u8]| {
        let left = tree.approximate_size(&region.start, key);
        region.contains_exclusive(key)
            && left.min(whole.saturating_sub(left)) >= (whole / PARTS_MAX).max(1)
    };
    let begins =
        |key: &[u8]| inseparable(key).map(|together| together.start).filter(|start| parts(start));
    let middle = tree.split_key(&region.start, &region.end, 50).await?;
    let mut behind = None;
    if let Some(together) = middle.as_deref().and_then(inseparable) {
        if parts(&together.start) {
            return Ok(Some(together.start));
        }
        // One key has the middle of the bytes. The part before it is too small for a region, but
        // the part behind it may be large enough.
        behind = tree.first_key(&together.end, &region.end).await?;
    }
    if let Some(start) = behind.as_deref().and_then(begins) {
        return Ok(Some(start));
    }
    // Otherwise the last key before the middle goes to the right half.
    let before = tree.last_key(&region.start, middle.as_ref().unwrap_or(&region.end)).await?;
    Ok(before.as_deref().and_then(begins))
}

#[cfg(test)]
mod tests;
