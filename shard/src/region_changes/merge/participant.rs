//! The steps of a merge that one store asks of another.

use super::{BUSY, Merger, can_merge, staged};
use crate::cluster::link_calls::asked;
use crate::error::ShardError;
use crate::records::merge::MergeEntry;
use crate::region_changes::RegionChanges;
use crate::replica::feed::Tail;
use crate::replica::{Peer, Proposal};
use futures_util::future::LocalBoxFuture;
use pinion_capnp_server::link::{Merge, MergeFate, MergeStep, MergeStepKind};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_types::{Epoch, Refusal, RegionId, StoreId};
use std::rc::Rc;
use std::time::Duration;

/// How long a store waits until its replica has reached an epoch, and how often it looks.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// How long a step may take. A frozen region waits so long for a store that has just died.
const STEP_WITHIN: Duration = Duration::from_secs(2);

impl Merger {
    /// Asks a store, which may be this one, for a step.
    pub(crate) async fn ask(
        &self,
        store: StoreId,
        kind: MergeStepKind,
        merge: &Merge,
    ) -> Result<MergeFate, Refusal> {
        let step = MergeStep::new(kind, merge.clone());
        let asking = async {
            if store == self.0.core.store() {
                return self.take(step).await;
            }
            let link = self.0.core.transport().link(store).ok_or(BUSY)?;
            link.ask(&step).await.map_err(|error| asked(store, error))
        };
        timeout(STEP_WITHIN, asking).await.unwrap_or(Err(Refusal::TimedOut))
    }

    /// Does a step on this store.
    pub(crate) fn take(&self, step: MergeStep) -> LocalBoxFuture<'_, Result<MergeFate, Refusal>> {
        Box::pin(async move {
            let MergeStep { kind, merge, .. } = step;
            let (source, target) = (merge.source.id, merge.target);
            match kind {
                MergeStepKind::Begin => {
                    return self.at(source, &merge, async |it, merge| it.begin(&merge).await).await;
                }
                MergeStepKind::Check => {
                    self.at(target, &merge, async |it, merge| it.check_target(&merge).await)
                        .await?;
                    self.at(source, &merge, async |it, merge| it.check_source(&merge).await)
                        .await?;
                }
                MergeStepKind::Stage => {
                    self.at(source, &merge, async |it, merge| it.stage(&merge).await).await?;
                }
                MergeStepKind::Commit | MergeStepKind::Abort => {
                    let commits = kind == MergeStepKind::Commit;
                    // Only the target's leader can decide, but any store may know the decision.
                    let decide = async move |it: Self, merge| it.decide(&merge, commits).await;
                    drop(self.at(target, &merge, decide).await);
                    return Ok(self.fate(&merge).await);
                }
            }
            Ok(MergeFate::Open)
        })
    }

    /// Does part of a step on the core of a region.
    async fn at<T: Send + 'static>(
        &self,
        region: RegionId,
        merge: &Merge,
        part: impl AsyncFnOnce(Self, Merge) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let merge = merge.clone();
        self.0
            .core
            .on_core_of(region, async move |changes: RegionChanges| {
                part(Self(changes), merge).await
            })
            .await
    }

    /// This core's peer of a region, when it has reached an epoch and is whole.
    async fn peer_in(&self, region: RegionId, epoch: Epoch) -> Result<Rc<Peer>, Refusal> {
        let (peer, begun) = (self.0.core.peer(region).ok_or(BUSY)?, now());
        let is_behind = || peer.is_uninitialized() || peer.region().epoch.is_stale(epoch);
        while is_behind() && !peer.is_gone() && begun.elapsed() < CATCH_UP_WITHIN {
            sleep(LOOK_EVERY).await;
        }
        self.0.core.check_failure()?;
        self.0.core.check_writes()?;
        let is_ready = !is_behind()
            && peer.region().epoch == epoch
            && !peer.is_gone()
            && !peer.is_doubted()
            && !peer.tree().is_damaged();
        is_ready.then_some(peer).ok_or(BUSY)
    }

    async fn check_target(&self, merge: &Merge) -> Result<(), Refusal> {
        let target = self.peer_in(merge.target, merge.target_epoch).await?;
        if target.is_merging() || !can_merge(&target.region(), &merge.source) {
            return Err(BUSY);
        }
        self.flush(&target).await
    }

    async fn check_source(&self, merge: &Merge) -> Result<(), Refusal> {
        self.flush(&*self.peer_in(merge.source.id, merge.source.epoch).await?).await
    }

    /// Leaves little to flush for the entries of the merge, during which calls wait.
    async fn flush(&self, peer: &Peer) -> Result<(), Refusal> {
        let flushed = self.0.core.engine().flush_region(peer.id()).await;
        flushed.map_err(|error| ShardError::from(error).refusal())
    }

    async fn stage(&self, merge: &Merge) -> Result<(), Refusal> {
        let source = self.peer_in(merge.source.id, merge.source.epoch).await?;
        let name = staged(merge);
        if source.merge_state().frozen != Some(name) || self.has_ended(name) {
            return Err(BUSY);
        }
        let tail = Tail::of_source(&source, self.0.core.engine().log()).await;
        self.0.merges.tails.keep(tail);
        let done = self.0.core.engine().stage_merge(source.id(), name).await;
        let mut listed = self.0.merges.staged.borrow_mut();
        if !listed.contains(&name) {
            listed.push(name);
        }
        done.inspect_err(|error| self.0.core.engine().patience().report_failure("a merge", error))
            .map_err(|error| ShardError::from(error).refusal())
    }

    /// Ends the target's epoch by the merge or by a fence, if this core leads it in that epoch.
    async fn decide(&self, merge: &Merge, commits: bool) -> Result<(), Refusal> {
        let target = self.0.cluster.leading(merge.target)?;
        if target.region().epoch != merge.target_epoch {
            return Ok(());
        }
        let mut entry = MergeEntry::Fence;
        if commits && can_merge(&target.region(), &merge.source) {
            // A key that has expired in the source stays expired.
            target.raise_stamp(merge.stamp);
            entry = MergeEntry::Merge {
                source: merge.source.id,
                version: merge.source.epoch.version,
                end_since: merge.end_since,
                end: merge.source.end.clone(),
            };
        }
        self.0
            .proposer
            .propose_at_once(&target, target.basis(), Proposal::Merge(entry))
            .await
            .map(drop)
    }

    /// What this store's replicas prove of a merge. They have applied only committed entries, so an
    /// answer other than `Open` is final.
    pub(super) async fn fate(&self, merge: &Merge) -> MergeFate {
        let source = &merge.source;
        if self.0.core.regions().was_merged(source.id, &source.start, source.epoch.version) {
            return MergeFate::Merged;
        }
        let left = self.0.core.router().find_before(&source.start).map(|route| route.region.id);
        let Some(left) = left else { return MergeFate::Open };
        let look =
            async move |it: Self, merge| Ok(fate_by(&*it.0.core.peer(left).ok_or(BUSY)?, &merge));
        self.at(left, merge, look).await.unwrap_or(MergeFate::Open)
    }
}

/// What the peer proves that has the keys before the source. The target may have been split or
/// merged since, and the peer may have skipped all that by a snapshot.
fn fate_by(left: &Peer, merge: &Merge) -> MergeFate {
    let (region, epoch) = (left.region(), merge.target_epoch);
    let is_later = region.epoch.version > epoch.version
        || (region.id == merge.target && epoch.is_stale(region.epoch));
    if left.is_uninitialized() || region.end != merge.source.start || !is_later {
        MergeFate::Open
    } else if left.merge_state().end_since > merge.source.epoch.version {
        MergeFate::Merged
    } else {
        MergeFate::Refused
    }
}
