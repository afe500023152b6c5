//! Splitting regions that have become too large. Their leaders do this by themselves.
//!
//! Checking a region's size adds up what is known of its tables in memory; nothing is read from
//! disk. Only for a region that is too large a border is searched: a few hundred samples show
//! where its bytes are, and [`border`] chooses among them. Each core splits one region at a time,
//! at most one every [`LOOK_EVERY`]. Superseded versions do not count. Otherwise a region whose
//! keys are overwritten all the time would be split again and again.
//! Nor do the value records of past versions, up to [`REPLACED_FACTOR_MAX`] times the limit.
//!
//! All versions of a transactional key stay in one region. The system region is never split.

mod failures;

pub(super) use failures::SplitFailures;

use crate::core::survey::Survey;
use crate::error::ShardError;
use crate::region_changes::RegionChanges;
use crate::replica::Peer;
use failures::Obstacle;
use pinion_capnp::admin::OversizedRegion;
use pinion_engine::tree::{Measure, Tree};
use pinion_scheduler::border;
use pinion_scheduler::merge::SplitCause;
use pinion_txn::LockTable;
use pinion_types::key::{Escaped, Zone};
use pinion_types::{ColumnFamily, Region};
use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

/// How often the sizes are checked.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Beside a giant key, a part must have one in so many of the region's bytes, or half of the limit.
const PARTS_MAX: u64 = 8;
/// Replaced values count where they exceed so many times the size at which a region is split. Too
/// small: overwrites split regions. Too large: snapshots and compactions take long.
const REPLACED_FACTOR_MAX: u64 = 3;
/// A region is far too large from so many times its limit on.
const OVERSIZED_FACTOR: u64 = 2;

impl RegionChanges {
    /// Splits the regions that this core leads and that are too large, the largest first. Runs
    /// until the core stops.
    pub(crate) async fn split_large_regions(self) {
        let (failures, mut large) = (&self.split_failures, Survey::default());
        loop {
            pinion_runtime::pause(LOOK_EVERY).await;
            large.update(self.core.regions(), |peer| self.is_large(peer).then_some(()));
            failures.retain(|id| self.core.peer(id).filter(|peer| self.is_large(peer)));
            let candidates = large.facts().keys().filter_map(|id| self.core.peer(*id));
            let candidates = candidates.filter(|it| self.is_large(it) && !failures.rests(it));
            // A region whose splits fail must not keep the others waiting.
            let next = candidates.max_by_key(|peer| {
                (Reverse(failures.last(peer.id())), peer.tree().size().lasting_bytes)
            });
            let Some(peer) = next else { continue };
            match self.split_in_two(&peer).await {
                Ok(()) => failures.forget(peer.id()),
                Err(obstacle) => failures.note(&peer, &obstacle, self.is_oversized(&peer)),
            }
        }
    }

    /// The regions that this core leads, that are far too large, and that it fails to split.
    pub(crate) fn oversized_regions(&self) -> Vec<OversizedRegion> {
        let describe = |(region, why): (_, &str)| {
            let peer = self.core.peer(region).filter(|peer| self.is_oversized(peer))?;
            let size = peer.tree().size();
            let why = why.to_owned();
            Some(OversizedRegion { region, size_bytes: size.bytes(), keys: size.keys, why })
        };
        self.split_failures.lasting().into_iter().filter_map(describe).collect()
    }

    /// Whether this core leads the region, may split it now, and the region is too large.
    fn is_large(&self, peer: &Peer) -> bool {
        let is_ours = peer.serves() && !peer.is_joint() && !peer.is_gone() && !peer.is_installing();
        is_ours && self.exceeded(peer, 1).next().is_some() && may_be_split(&peer.region())
    }

    fn is_oversized(&self, peer: &Peer) -> bool {
        self.is_large(peer) && self.exceeded(peer, OVERSIZED_FACTOR).next().is_some()
    }

    /// The limits of which a region has `factor` times as much.
    fn exceeded(&self, peer: &Peer, factor: u64) -> impl Iterator<Item = (Measure, u64)> + use<> {
        let (limits, size) = (self.core.limits(), peer.tree().size());
        let (bytes, keys) = (limits.region_split_bytes, limits.region_split_keys);
        let is_over = |amount: u64, limit: u64| limit > 0 && amount / factor >= limit;
        let exempt = || replaced_bytes(peer).min(bytes.saturating_mul(REPLACED_FACTOR_MAX));
        let has_bytes = is_over(size.lasting_bytes, bytes)
            && is_over(size.bytes().saturating_sub(exempt()), bytes);
        let has_keys = is_over(size.lasting_keys, keys);
        [has_bytes.then_some((Measure::Bytes, bytes)), has_keys.then_some((Measure::Keys, keys))]
            .into_iter()
            .flatten()
    }

    /// Splits a region, if it is still too large after a flush.
    async fn split_in_two(&self, peer: &Rc<Peer>) -> Result<(), Obstacle> {
        // A table has only one version of a key that the memtable may have many of, so the flush
        // corrects the size.
        self.core.engine().flush_region(peer.id()).await?;
        if !self.is_large(peer) {
            return Ok(());
        }
        let key = split_key(&peer.tree(), self.exceeded(peer, 1)).await?;
        log::info!("region {} is too large and is split at {}", peer.id(), Escaped(&key));
        let made = self.split_here(peer.id(), vec![key], Some(SplitCause::Size)).await;
        let made = made.map_err(Obstacle::Refused)?;
        self.size_splits.update(|count| count + 1);
        self.spread(&made).await;
        Ok(())
    }
}

impl From<pinion_engine::Error> for Obstacle {
    fn from(error: pinion_engine::Error) -> Self {
        Self::Refused(ShardError::from(error).refusal())
    }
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

/// The stored key at which to split a flushed tree, by the first of the `exceeded` limits that
/// allows a split.
async fn split_key(
    tree: &Tree,
    exceeded: impl Iterator<Item = (Measure, u64)>,
) -> Result<Vec<u8>, Obstacle> {
    let mut obstacle = Obstacle::Overestimated;
    for (measure, limit) in exceeded {
        let mut samples = tree.weights(measure).await?;
        let whole: u64 = samples.iter().map(|(_, weight)| weight).sum();
        if samples.is_empty() || whole < limit / 2 {
            continue;
        }
        let part_min = (whole / PARTS_MAX).min(limit / 2).max(1);
        if let Some(key) = border::of_samples(&samples, part_min) {
            return Ok(key);
        }
        obstacle = Obstacle::GiantKey(samples.swap_remove(samples.len() / 2).0);
    }
    Err(obstacle)
}

#[cfg(test)]
mod tests;
