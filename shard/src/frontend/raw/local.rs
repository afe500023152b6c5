//! The local route: operations whose regions this core leads.
//!
//! Writes are proposed at once. Gets are gathered and then looked up together, in memory only. A
//! get whose leader has yet to be confirmed by a quorum is *held* until then.

use super::batch::{Access, BatchSource, Part, is_get, operations_of};
use super::lookup::{KEY_BYTES_EXPECTED, Lookup};
use crate::core::quotas::QuotaCheck;
use crate::core::waits::Stage;
use crate::frontend::raw::RawCalls;
use crate::reads::read_rounds::{ReadCheck, RoundOutcome};
use crate::records::value;
use crate::replica::{Peer, ProposalResult};
use futures_util::future::join_all;
use pinion_capnp::raw::OperationBatch;
use pinion_capnp::{Operation, OperationKind};
use pinion_capnp_server::FallbackReason;
use pinion_engine::batch::WriteBatch;
use pinion_runtime::{compiled_once, now};
use pinion_types::Outcome;
use pinion_types::key::Zone;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// A peer of this core that serves calls.
pub(super) struct Leader {
    peer: Rc<Peer>,
    /// It is checked when the first get needs it.
    readiness: Option<Readiness>,
}

/// When a leader's tree may be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Readiness {
    /// Now, because the leader trusts its lease, or a follower has forwarded the get.
    Now,
    /// After the core's next round of quorum reads.
    AfterRound,
    /// After a read index of its own.
    AfterReadIndex,
}

impl Leader {
    pub(super) fn new(peer: Rc<Peer>) -> Self {
        Self { peer, readiness: None }
    }

    pub(super) fn peer(&self) -> &Peer {
        &self.peer
    }

    #[inline]
    fn readiness(&mut self, call: &OperationBatch, check: &mut ReadCheck<'_>) -> Readiness {
        *self.readiness.get_or_insert_with(|| {
            if is_confirmed_by_sender(&self.peer, call) {
                Readiness::Now
            } else if !check.admits(&self.peer) {
                Readiness::AfterReadIndex
            } else if self.peer.needs_quorum() {
                Readiness::AfterRound
            } else {
                Readiness::Now
            }
        })
    }
}

/// Whether the follower that has forwarded a batch confirms the leader for its gets.
#[inline]
fn is_confirmed_by_sender(leader: &Peer, call: &OperationBatch) -> bool {
    let terms = &call.follower_terms;
    terms.binary_search_by_key(&leader.id(), |(region, ..)| *region).is_ok_and(|index| {
        let (_, follower, term) = terms[index];
        leader.is_confirmed_by(follower, term)
    })
}

/// The local parts of one batch, while it is divided.
pub(super) struct Local<'a> {
    call: &'a OperationBatch,
    check: ReadCheck<'a>,
    writer: LocalWriter<'a>,
    reads: LocalReads,
}

/// The local gets of a batch.
#[derive(Default)]
pub(super) struct LocalReads {
    /// The gets that may be looked up now.
    pub(super) ready: Lookup,
    /// The gets that need [`confirm`](Self::confirm) first.
    pub(super) held: Lookup,
    round: Option<RoundOutcome>,
    /// The leaders that need a read index.
    unconfirmed: Vec<Rc<Peer>>,
    /// The parts that also write. They are proposed once their gets have values.
    pub(super) mixed: Vec<(Part, Rc<Peer>)>,
}

impl<'a> Local<'a> {
    pub(super) fn new(raw: &'a RawCalls, call: &'a OperationBatch) -> Self {
        let writer = LocalWriter::new(raw, call);
        Self { call, check: ReadCheck::new(&raw.reads), writer, reads: LocalReads::default() }
    }

    /// Takes a part whose keys are in the leader's region. Fails if it must fall back.
    #[inline]
    pub(super) fn add<B: BatchSource>(
        &mut self,
        batch: &mut B,
        part: Part,
        access: Access,
        leader: &mut Leader,
    ) -> Result<(), FallbackReason> {
        if access == Access::Writes {
            return self.writer.propose(batch, part, &leader.peer);
        }
        if !batch.admit_gets() {
            return Err(FallbackReason::Busy);
        }
        let is_checked = leader.readiness.is_some();
        let lookup = match leader.readiness(self.call, &mut self.check) {
            Readiness::Now => &mut self.reads.ready,
            Readiness::AfterRound => &mut self.reads.held,
            Readiness::AfterReadIndex if !B::WAITS_FOR_LEADERS => {
                return Err(FallbackReason::Leader);
            }
            Readiness::AfterReadIndex => {
                // Adjacent parts share their leader, and only the first of them lists it.
                self.reads.unconfirmed.extend((!is_checked).then(|| leader.peer.clone()));
                &mut self.reads.held
            }
        };
        lookup.reserve_once(self.call.operations.len() - part.start);
        for (index, operation) in part.clone().zip(operations_of(self.call, part.clone())) {
            if is_get(operation) {
                lookup.add(&leader.peer, index, operation);
            }
        }
        if access == Access::Both {
            self.reads.mixed.push((part, leader.peer.clone()));
        }
        Ok(())
    }

    pub(super) fn into_reads(self) -> LocalReads {
        LocalReads { round: self.check.round(), ..self.reads }
    }
}

impl LocalReads {
    /// Waits until quorums have confirmed the leaders of the held gets. It waits for `patience`
    /// beyond the round. Forgets the gets of unconfirmed leaders, and of regions that have changed.
    #[compiled_once(?Send)]
    pub(super) async fn confirm(&mut self, raw: &RawCalls, patience: Duration) {
        if let Some(round) = self.round.take()
            && !round.succeeds(&raw.core).await
        {
            // The round does not say which leader has failed, so each needs a read index.
            self.unconfirmed = self.held.peers().cloned().collect();
        }
        if !self.unconfirmed.is_empty() && !patience.is_zero() {
            self.wait_for_read_indexes(raw, patience).await;
        }
        let is_confirmed =
            |peer: &Rc<Peer>| !self.unconfirmed.iter().any(|it| Rc::ptr_eq(it, peer));
        self.held.retain_unchanged(&raw.core, is_confirmed);
        // The ready gets have waited too, so their regions may have changed as well.
        self.ready.retain_unchanged(&raw.core, |_| true);
    }

    async fn wait_for_read_indexes(&mut self, raw: &RawCalls, patience: Duration) {
        let mut waiting: Vec<_> = self.unconfirmed.drain(..).map(Some).collect();
        let confirm = async |slot: &mut Option<Rc<Peer>>| {
            if let Some(peer) = slot
                && raw.reads.wait_until_readable(peer).await.is_ok()
            {
                *slot = None;
            }
        };
        let all =
            raw.core.timer().until(now() + patience, join_all(waiting.iter_mut().map(confirm)));
        // The waits overlap, so only the whole counts.
        let metrics = raw.core.metrics();
        metrics.wait(Stage::Confirm, metrics.watch(now(), pin!(all))).await;
        self.unconfirmed.extend(waiting.into_iter().flatten());
    }
}

/// Proposes the writes of a batch's parts. Each part is one command.
pub(super) struct LocalWriter<'a> {
    raw: &'a RawCalls,
    call: &'a OperationBatch,
    /// `None` until the first write.
    buffers: Option<LocalWriterBuffers>,
}

struct LocalWriterBuffers {
    has_disk_space: bool,
    command: WriteBatch,
    stored_key: Vec<u8>,
}

impl<'a> LocalWriter<'a> {
    pub(super) fn new(raw: &'a RawCalls, call: &'a OperationBatch) -> Self {
        Self { raw, call, buffers: None }
    }

    /// Proposes a part whose keys are in the peer's region, or refuses it for a quota. Fails if it
    /// must fall back.
    #[inline]
    pub(super) fn propose(
        &mut self,
        batch: &mut impl BatchSource,
        part: Part,
        peer: &Rc<Peer>,
    ) -> Result<(), FallbackReason> {
        let operations = || operations_of(self.call, part.clone());
        let LocalWriterBuffers { has_disk_space, command, stored_key } =
            self.buffers.get_or_insert_with(|| LocalWriterBuffers {
                has_disk_space: self.raw.core.check_writes().is_ok(),
                command: command_for(part.len(), operations().map(|it| it.size_bytes()).sum()),
                stored_key: Vec::with_capacity(KEY_BYTES_EXPECTED),
            });
        let has_ttl =
            |it: Operation<'_>| matches!(it.kind, OperationKind::Put { ttl: Some(_), .. });
        if !*has_disk_space || (operations().any(has_ttl) && peer.is_unsure_of_time()) {
            return Err(FallbackReason::Busy);
        }
        if let Some(quotas) = QuotaCheck::of(&self.raw.core)
            && let Err(refusal) = quotas.operations(&mut operations())
        {
            // A part that fell back could be accepted later, after the writes that follow it.
            let mut sender = batch.admit_writes(part, peer)?;
            sender.send(ProposalResult { outcome: Outcome::Refused(refusal), times: None });
            return Ok(());
        }
        command.clear();
        for operation in operations() {
            encode(command, peer, Zone::Raw.stored_in(operation.key, stored_key), operation);
        }
        if !peer.takes_part(command.as_bytes()) {
            return Err(FallbackReason::Large);
        }
        let sender = batch.admit_writes(part, peer)?;
        peer.propose_part(command.as_bytes(), sender, None);
        self.raw.proposer.enqueue_proposal(peer);
        Ok(())
    }
}

/// An empty command with capacity for `count` raw writes with `bytes` bytes of keys and values.
pub(super) fn command_for(count: usize, bytes: usize) -> WriteBatch {
    let overhead = value::ENVELOPE_BYTES_MAX + WriteBatch::OPERATION_OVERHEAD_MAX + 1;
    WriteBatch::with_capacity(bytes + count * overhead)
}

/// Adds a write of a stored key to a command, and counts it for the region's load. Ignores a get.
#[inline]
pub(super) fn encode(command: &mut WriteBatch, peer: &Peer, key: &[u8], operation: Operation<'_>) {
    match operation.kind {
        OperationKind::Get => return,
        OperationKind::Put { value, ttl } => {
            command.put_parts(operation.family, key, [&envelope(peer, ttl), value]);
        }
        OperationKind::Delete => command.delete(operation.family, key),
    }
    peer.count_write(key);
}

/// The header of a stored value. A time to live begins at the region's present time.
pub(super) fn envelope(peer: &Peer, ttl: Option<Duration>) -> value::Envelope {
    value::envelope(ttl.map(|ttl| peer.ttl_start().plus(ttl.max(Duration::from_millis(1)))))
}
