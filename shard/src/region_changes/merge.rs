//! Merges. A region, the *source*, becomes part of its left neighbour, the *target*. Both have
//! their replicas on the same stores, on any cores. The source's leader coordinates:
//!
//! 1. The source commits a *freeze*, which names the target and its epoch. From then on it answers
//!    no call, and neither its range nor its members change.
//! 2. Every store of the source *stages* its replica's tables, when it has applied the freeze.
//! 3. The target commits the *merge* in that epoch. This is the commit point. Each of its replicas
//!    takes the tables that its store has staged, and the store deletes the source's peer.
//!
//! If a step fails, the target commits a *fence* instead. When the source sees that the target has
//! left the epoch without the merge, for this or any other reason, it commits a *thaw*.
//!
//! Invariants:
//! - The target's log alone decides. The source never thaws while the merge can still happen.
//! - The target takes the range only when all replicas of the source are frozen. So no lease and no
//!   lagging leader of the source answers a read after that.
//! - The version of a key's region only grows. A new version begins a new
//!   [leadership](crate::replica::Leadership), whose commits are above all reads of the source.
//! - A region keeps its first key for as long as it exists.
//!
//! `entries` applies the four entries, `coordinator` is the source's leader, and `participant` is
//! any store that it asks. docs/design/regions.md has the reasons.

mod coordinator;
mod entries;
mod participant;

use crate::cluster::led_region::MergeParticipant;
use crate::coordinator::MERGE_BUSY as BUSY;
use crate::region_changes::Inner;
use crate::region_changes::RegionChanges;
use crate::replica::Peer;
use futures_util::future::LocalBoxFuture;
use pinion_capnp_server::link::{Merge, MergeFate, MergeStepKind};
use pinion_engine::StagedMerge;
use pinion_types::{Refusal, Region, RegionId, StoreId};
use std::rc::Rc;

/// A core's part in merges.
#[derive(Clone)]
pub(crate) struct Merger(pub(crate) RegionChanges);

impl MergeParticipant for Inner {
    fn ask(
        self: Rc<Self>,
        store: StoreId,
        kind: MergeStepKind,
        merge: &Merge,
    ) -> LocalBoxFuture<'_, Result<MergeFate, Refusal>> {
        Box::pin(async move { Merger(RegionChanges(self)).ask(store, kind, merge).await })
    }
}

impl Merger {
    /// Takes up the merges that a crash or an election has interrupted, and removes what ended
    /// merges have left. A frozen peer never hibernates.
    pub(crate) async fn tend(&self) {
        let changes = &self.0;
        if changes.core.shutdown().is_ending() || changes.core.has_failed() {
            return;
        }
        for peer in changes.core.regions().awake() {
            let Some(merge) = merge_of(&peer) else { continue };
            if self.fate(&merge).await == MergeFate::Merged {
                self.retire(peer.id());
            } else if peer.leads() {
                let merger = self.clone();
                pinion_runtime::spawn(async move { merger.coordinate(&peer).await });
            }
        }
        let staged = &changes.merges.staged;
        let ended: Vec<_> = staged.borrow_mut().extract_if(.., |it| self.has_ended(*it)).collect();
        for merge in ended {
            if let Err(error) = merge.remove(&changes.core.engine().options().data_dir).await {
                log::debug!("the tables of an ended merge stay for now: {error}");
                staged.borrow_mut().push(merge);
            }
        }
    }

    /// Whether this store's replica of the target will never need these tables.
    fn has_ended(&self, merge: StagedMerge) -> bool {
        match self.0.core.router().get(merge.target) {
            Some(route) => merge.epoch.is_stale(route.region.epoch),
            None => self.0.core.regions().home(merge.target).is_none(),
        }
    }

    /// Deletes this core's peer of a region that was merged.
    fn retire(&self, source: RegionId) {
        if let Some(peer) =
            self.0.core.peer(source).filter(|it| it.is_merging() && !it.is_leaving())
        {
            self.0.destroy_through(&peer, crate::records::structures::ALL_PEERS);
        }
    }
}

/// The merge for which a peer is frozen.
fn merge_of(source: &Peer) -> Option<Merge> {
    let state = source.merge_state();
    let StagedMerge { target, epoch } = state.frozen?;
    let mut merge = Merge::new(source.region().clone(), target, epoch);
    (merge.end_since, merge.stamp) = (state.end_since, source.stamp());
    Some(merge)
}

fn staged(merge: &Merge) -> StagedMerge {
    StagedMerge { target: merge.target, epoch: merge.target_epoch }
}

/// Whether two regions can merge as they are.
fn can_merge(target: &Region, source: &Region) -> bool {
    pinion_scheduler::merge::check_neighbours(target, source).is_ok()
        && pinion_scheduler::merge::are_together(target, source)
}
