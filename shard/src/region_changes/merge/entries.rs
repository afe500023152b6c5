//! Applies the entries of a merge. Each flushes the tree and commits the region's new metadata with
//! it, as a split does. So no earlier entry is applied again under the new epoch.

use super::Merger;
use crate::error::ShardError;
use crate::records::merge::{MergeEntry, MergeState};
use crate::records::meta::Meta;
use crate::region_changes::RegionChanges;
use crate::replica::feed::Tail;
use crate::replica::locks::read_locks;
use crate::replica::{Applying, Peer};
use pinion_engine::{NewTree, StagedMerge};
use pinion_types::{LogIndex, Outcome, Region, Term};

impl Merger {
    /// Applies a committed entry whose epoch is the region's.
    pub(crate) async fn apply(
        &self,
        peer: &Peer,
        applying: Applying,
        entry: MergeEntry,
    ) -> Result<(), ShardError> {
        let next = after(&entry, peer.region().clone(), peer.merge_state());
        let Some((region, state)) = next else {
            peer.refuse(applying);
            peer.finish_slow();
            return Ok(());
        };
        debug_assert!(
            region.epoch.version > peer.region().epoch.version,
            "each step of a merge begins a new version"
        );
        let (changes, position) = (&self.0, applying.position);
        log::debug!(
            "core {}: region {}: {entry:?} at {}",
            changes.core.id(),
            peer.id(),
            position.0
        );
        if let MergeEntry::Merge { source, version, .. } = entry {
            peer.feed.note_merge(source, version, position);
            let (log, after) = (changes.core.engine().log(), (position, region.epoch.version));
            let tail = Tail::of_target(peer, log, after, (source, version)).await;
            changes.merges.tails.keep(tail);
        }
        self.commit(peer, position, &region, state).await?;
        changes.core.announce(peer);
        let (merges, is_led) = (&changes.merges, u64::from(peer.is_leader()));
        match entry {
            MergeEntry::Merge { source, .. } => {
                log::info!("region {source} is merged into region {}", peer.id());
                peer.merged_at.set(position.0);
                merges.merged.update(|count| count + is_led);
                changes.core.tell(changes.core.core_of(source), move |changes: &RegionChanges| {
                    Self(changes.clone()).retire(source);
                });
            }
            MergeEntry::Thaw => merges.rolled_back.update(|count| count + is_led),
            MergeEntry::Freeze(_) | MergeEntry::Fence => {}
        }
        if peer.serves() {
            changes.cluster.report_news();
        }
        Peer::answer(applying, || Outcome::Done);
        peer.finish_slow();
        Ok(())
    }

    /// Makes the region's next state durable, and gives it to the peer.
    async fn commit(
        &self,
        peer: &Peer,
        position: (LogIndex, Term),
        region: &Region,
        state: MergeState,
    ) -> Result<(), ShardError> {
        let (engine, before) = (self.0.core.engine(), peer.region().clone());
        let meta = Meta { changed_at: position.0, ..peer.meta_of(region) }.encode_with(state);
        let changed = || {
            peer.set_merge_state(state);
            peer.set_region(region.clone(), position);
        };
        let widened = async || {
            let locks = read_locks(&peer.tree(), region).await;
            changed();
            locks.map(|locks| peer.set_locks(locks))
        };
        let step = async || {
            let tree = NewTree::of_split(region, meta.clone());
            if region.end == before.end {
                let kept = engine.split(peer.id(), position, tree, Vec::new(), changed).await;
                return kept.map(|_| Ok(()));
            }
            let staged = StagedMerge { target: peer.id(), epoch: before.epoch };
            engine.merge(staged, position, &before.end, tree, widened).await
        };
        let what = format_args!("region {}: its merge", peer.id());
        engine.patience().wait_for(what, || self.0.core.shutdown().is_ending(), step).await?
    }
}

/// A region and its state after an entry. `None` if the entry does not fit them.
fn after(
    entry: &MergeEntry,
    mut region: Region,
    mut state: MergeState,
) -> Option<(Region, MergeState)> {
    let own = region.epoch.version;
    region.epoch.version = match (entry, state.frozen.take()) {
        (MergeEntry::Freeze(merge), None) => {
            state.frozen = Some(*merge);
            own.max(merge.epoch.version) + 1
        }
        // It outranks the merge, which the recovery from a lost majority may find in an old log.
        (MergeEntry::Thaw, Some(_)) => own + 2,
        (MergeEntry::Merge { version, end_since, end, .. }, None)
            if !region.end.is_empty() && (end.is_empty() || *end > region.end) =>
        {
            region.end.clone_from(end);
            state.end_since = (*end_since).max(1);
            own.max(*version) + 1
        }
        (MergeEntry::Fence, None) => own + 1,
        _ => return None,
    };
    Some((region, state))
}
