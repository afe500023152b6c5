//! The source's leader leads a merge to its end. All that it needs is in the source's metadata, and
//! every step can be repeated, so the next leader can take over at any moment.

use super::{BUSY, Merger, merge_of, staged};
use crate::records::merge::MergeEntry;
use crate::replica::{Peer, Proposal};
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp_server::link::{Merge, MergeFate, MergeStepKind};
use pinion_runtime::{now, sleep};
use pinion_types::{Refusal, StoreId};
use std::rc::Rc;
use std::time::Duration;

/// How long the target may take to commit the merge. After that it is asked for a fence, and all
/// stores are asked, because the target may have moved.
const COMMIT_WITHIN: Duration = Duration::from_secs(1);
/// The shortest and the longest pause between two questions for the target's decision.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The time in which watches can read the end of a frozen source's log. Callers wait as long.
const READERS_TIME: Duration = Duration::from_millis(50);

impl Merger {
    /// Freezes a source that this core leads, and leads the merge to its end.
    pub(super) async fn begin(&self, merge: &Merge) -> Result<MergeFate, Refusal> {
        let peer = self.0.cluster.leading(merge.source.id)?;
        let basis = peer.basis();
        if *peer.region() != merge.source || peer.is_transferring() {
            return Err(BUSY);
        }
        // A frozen region answers nobody, so a merge that would fail should fail before.
        self.ask_members(MergeStepKind::Check, merge).await?;
        if peer.basis() != basis {
            return Err(BUSY);
        }
        self.0
            .proposer
            .propose(&peer, basis, Proposal::Merge(MergeEntry::Freeze(staged(merge))))
            .await?;
        Ok(self.coordinate(&peer).await)
    }

    /// Completes the merge of a frozen peer or rolls it back, unless another task does.
    pub(super) async fn coordinate(&self, peer: &Rc<Peer>) -> MergeFate {
        let coordinated = &self.0.merges.coordinated;
        let merge = merge_of(peer).filter(|_| coordinated.borrow_mut().insert(peer.id()));
        let Some(merge) = merge else { return MergeFate::Open };
        let (source, basis) = (peer.id(), peer.basis());
        let fate = self.await_decision(peer, merge).await;
        match fate {
            MergeFate::Merged => self.retire(source),
            MergeFate::Refused => {
                match self
                    .0
                    .proposer
                    .propose_at_once(peer, basis, Proposal::Merge(MergeEntry::Thaw))
                    .await
                {
                    Ok(_) => log::info!("the merge of region {source} is rolled back"),
                    Err(refusal) => log::debug!("region {source} stays frozen: {refusal}"),
                }
            }
            MergeFate::Open => {}
        }
        coordinated.borrow_mut().remove(&source);
        fate
    }

    /// Stages the source, and asks the target to decide until it has, or this peer no longer leads.
    async fn await_decision(&self, peer: &Peer, mut merge: Merge) -> MergeFate {
        if peer.feed.is_watched() {
            peer.dismiss_readers();
            sleep(READERS_TIME).await;
        }
        let staged = self.ask_members(MergeStepKind::Stage, &merge).await;
        if let Err(refusal) = &staged {
            log::debug!("region {}: not all stores are ready for its merge: {refusal}", peer.id());
        }
        // No replica has staged tables that lack a key which expires later than this.
        merge.stamp = peer.stamp();
        let (begun, changes) = (now(), &self.0);
        let goes_on = || !changes.core.shutdown().is_stopping() && !changes.core.has_failed();
        while peer.leads() && peer.region().epoch == merge.source.epoch && goes_on() {
            let (kind, stores) = match begun.elapsed() < COMMIT_WITHIN {
                true if staged.is_ok() => (MergeStepKind::Commit, members(&merge)),
                true => (MergeStepKind::Abort, members(&merge)),
                false => (
                    MergeStepKind::Abort,
                    [changes.core.transport().stores().others(), vec![changes.core.store()]]
                        .concat(),
                ),
            };
            let mut answers: FuturesUnordered<_> =
                stores.into_iter().map(|store| self.ask(store, kind, &merge)).collect();
            while let Some(answer) = answers.next().await {
                if let Ok(fate @ (MergeFate::Merged | MergeFate::Refused)) = answer {
                    return fate;
                }
            }
            sleep((begun.elapsed() / 2).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
        self.fate(&merge).await
    }

    /// Succeeds if every store of the source has done a step. A quorum would not be enough.
    async fn ask_members(&self, kind: MergeStepKind, merge: &Merge) -> Result<(), Refusal> {
        let asked = members(merge).into_iter().map(|store| self.ask(store, kind, merge));
        try_join_all(asked).await.map(drop)
    }
}

fn members(merge: &Merge) -> Vec<StoreId> {
    merge.source.peers.iter().map(|member| member.store).collect()
}
