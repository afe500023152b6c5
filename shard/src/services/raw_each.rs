//! The call that carries raw operations of many regions.
//!
//! 1. Each part finds its peer. Parts that read without a lease wait for their quorums together.
//!    With quorum reads the others wait for one round of the core.
//! 2. All gets are looked up together.
//! 3. The writes of each part become one command. Nothing waits between this and step 2.
//! 4. The call waits for the commands. Those that are much slower than the first get tickets.
//!
//! A part that would be refused, or needs another core or the disk, is skipped before it writes.
//! Its caller then sends an ordinary call, so this module handles none of those cases.

use super::raw_lookup::{KEY_BYTES_EXPECTED, Lookup, set_value};
use super::raw_writes::{batch_for, encode};
use super::route::serving_peer;
use super::tasks::ROOM_AT_FIRST;
use crate::core::Shard;
use crate::core::admission::Admitted;
use crate::core::disk_reads::SMALL_ANSWER_BYTES_MAX;
use crate::core::metrics::CallKind;
use crate::core::read_rounds::{ReadCheck, RoundOutcome};
use crate::core::waits::{Stage, Waits};
use crate::core::writers::SlowedWrite;
use crate::replica::{Ending, Endings, Peer};
use futures_util::future::join_all;
use pinion_capnp::raw::{Each, EachAnswer, Progress, RegionOperations};
use pinion_capnp::server::{AnswerRoom, Ticket};
use pinion_capnp::{Operation, OperationKind, OperationResult};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Instant, compiled_once, now};
use pinion_types::key::Zone;
use pinion_types::{Outcome, Refusal, RegionId};
use std::cell::LazyCell;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;

/// Bytes of the values in an answer that is sent at once. The gets of further values are skipped.
pub(super) const VALUES_BYTES_MAX: usize = 1 << 20;
/// Bytes that an operation holds besides those in its message.
const OPERATION_BYTES: usize = 192;

/// Runs the call and counts it.
#[compiled_once(?Send)]
pub(super) async fn run(
    shard: &Shard,
    call: &Each,
    room: &AnswerRoom,
    begun: Instant,
    values_bytes_max: usize,
) -> Result<EachAnswer, Refusal> {
    let answer = EachAnswer::skipped(call.operations.len());
    let mut running = SharedCall { shard, call, room, begun, parts: Vec::new(), answer };
    let (outcome, waits) =
        shard.0.metrics.watch(begun, pin!(running.execute(values_bytes_max))).await;
    running.count(outcome.as_ref().err(), waits);
    outcome.map(|()| running.answer)
}

struct SharedCall<'a> {
    shard: &'a Shard,
    call: &'a Each,
    room: &'a AnswerRoom,
    begun: Instant,
    /// The parts that are neither skipped nor finished.
    parts: Vec<Part>,
    answer: EachAnswer,
}

struct Part {
    indexes: Range<usize>,
    peer: Rc<Peer>,
    writes: bool,
    /// Whether the part reads, and a quorum has yet to confirm the leader.
    is_unconfirmed: bool,
}

impl SharedCall<'_> {
    async fn execute(&mut self, values_bytes_max: usize) -> Result<(), Refusal> {
        let operations = &self.call.operations;
        let bytes = operations.message_bytes() + operations.len() * OPERATION_BYTES;
        // A call that fits a message must be admitted by an idle core.
        let mut admitted = self.shard.admit(bytes.min(self.shard.0.limits.admission.bytes_max))?;
        let is_write = self.call.is_write();
        let mut left_out = Vec::new();
        if is_write && let Some(write) = SlowedWrite::of(self.shard) {
            let writes = self.writes();
            // The caller should hear at once if other stores lead the regions now.
            if !writes.is_empty() {
                left_out = write.wait_for_most(writes, self.call.patience).await?;
            }
        }
        let round = self.find_parts();
        if !left_out.is_empty() {
            self.parts.retain(|part| !part.writes || !left_out.contains(&part.peer.id()));
        }
        if round.is_some() || self.parts.iter().any(|part| part.is_unconfirmed) {
            Box::pin(self.confirm_leaders(round)).await;
        }
        if !is_write {
            self.read(values_bytes_max);
            return Ok(());
        }
        // The values stay in memory until the writes are done.
        let mut taken = self.room.try_take(ROOM_AT_FIRST);
        let room_bytes = if taken.is_some() { ROOM_AT_FIRST } else { SMALL_ANSWER_BYTES_MAX };
        self.read(room_bytes.min(values_bytes_max));
        if let Some(taken) = &mut taken {
            taken.resize(self.answer.results.size_bytes());
        }
        let endings = self.propose();
        self.wait_for(&endings).await;
        if endings.open() > 0 {
            admitted.shrink_to(self.pending_bytes(&endings));
        }
        self.take_outcomes(&endings, admitted);
        Ok(())
    }

    /// The bytes that the call writes to the regions that this core serves.
    fn writes(&self) -> Vec<(RegionId, usize)> {
        let mut operations = self.call.operations.operations().iter();
        let runs = self.call.operations.contexts().chunk_by(|a, b| a == b);
        let writes = runs.filter_map(|same| {
            let writes = operations.by_ref().take(same.len()).filter(|it| !is_get(*it));
            let bytes: usize = writes.map(RegionOperations::message_bytes_of).sum();
            Some((serving_peer(self.shard, &same[0])?.id(), bytes))
        });
        writes.filter(|(_, bytes)| *bytes > 0).collect()
    }

    /// Returns the round that the gets must wait for, if any.
    fn find_parts(&mut self) -> Option<RoundOutcome> {
        let mut check = ReadCheck::new(self.shard);
        let operations = self.call.operations.operations();
        self.parts.reserve(operations.len());
        let mut run = 0..0;
        for same in self.call.operations.contexts().chunk_by(|a, b| a == b) {
            run = run.end..run.end + same.len();
            let Some(peer) = serving_peer(self.shard, &same[0]) else { continue };
            let length = if self.call.is_batch { same.len() } else { 1 };
            let mut has_lease = None;
            for start in run.clone().step_by(length) {
                let indexes = start..start + length;
                let gets = indexes.clone().filter(|&index| is_get(operations.at(index))).count();
                let is_unconfirmed =
                    gets > 0 && !*has_lease.get_or_insert_with(|| check.admits(&peer));
                self.parts.push(Part {
                    indexes,
                    peer: peer.clone(),
                    writes: gets < length,
                    is_unconfirmed,
                });
            }
        }
        if let Some(first) = self.parts.first() {
            self.shard.0.metrics.is_for(first.peer.id());
        }
        check.round()
    }

    /// Waits for the round and for the quorums of the unconfirmed parts. Skips the parts whose
    /// quorums take too long.
    async fn confirm_leaders(&mut self, round: Option<RoundOutcome>) {
        let (shard, metrics) = (self.shard, &self.shard.0.metrics);
        if let Some(round) = round
            && !round.succeeds(shard).await
        {
            let operations = self.call.operations.operations();
            for part in &mut self.parts {
                part.is_unconfirmed = part.indexes.clone().any(|it| is_get(operations.at(it)));
            }
        }
        let confirm = async |part: &mut Part| {
            part.is_unconfirmed = shard.wait_until_readable(&part.peer).await.is_err();
        };
        let all = join_all(self.parts.iter_mut().filter(|part| part.is_unconfirmed).map(confirm));
        let all = shard.0.watch.until(now() + self.call.patience, all);
        // The waits of the parts overlap, so only the whole counts.
        metrics.wait(Stage::Confirm, metrics.watch(self.begun, pin!(all))).await;
        // Any of the regions may have been split or moved in the meantime.
        let contexts = self.call.operations.contexts();
        self.parts.retain(|part| {
            let serving = serving_peer(shard, &contexts[part.indexes.start]);
            !part.is_unconfirmed && serving.is_some_and(|peer| Rc::ptr_eq(&peer, &part.peer))
        });
    }

    /// Looks up the gets, and skips each part that lacks a value. Only parts that write are left.
    fn read(&mut self, bytes_max: usize) {
        let operations = self.call.operations.operations();
        let EachAnswer { progress, results, .. } = &mut self.answer;
        let mut lookup = None;
        for part in &self.parts {
            for index in part.indexes.clone() {
                let operation = operations.at(index);
                if is_get(operation) {
                    let lookup =
                        lookup.get_or_insert_with(|| Lookup::with_capacity(operations.len()));
                    lookup.add(&part.peer, index, operation);
                } else {
                    progress[index] = Progress::Finished;
                }
            }
        }
        let Some(lookup) = lookup else { return };
        lookup.run(|index, value| {
            if results.size_bytes() + value.map_or(0, <[u8]>::len) <= bytes_max {
                set_value(results, index, value);
                progress[index] = Progress::Finished;
            }
        });
        self.parts.retain(|part| {
            let progress = &mut progress[part.indexes.clone()];
            let is_whole = !progress.contains(&Progress::Skipped);
            if !is_whole {
                progress.fill(Progress::Skipped);
            }
            is_whole && part.writes
        });
    }

    /// Proposes the writes of each part, or skips it. The parts that are left have the numbers of
    /// their endings.
    fn propose(&mut self) -> Endings {
        let (shard, operations) = (self.shard, self.call.operations.operations());
        let (endings, may_write) =
            (Endings::with_capacity(self.parts.len()), shard.check_writes().is_ok());
        let longest = self.parts.iter().map(|part| part.indexes.len()).max().unwrap_or(0);
        let bytes = operations.size_bytes() * longest / operations.len().max(1);
        let (mut batch, mut buffer) =
            (batch_for(longest, bytes), Vec::with_capacity(KEY_BYTES_EXPECTED));
        self.parts.retain(|Part { indexes, peer, .. }| {
            batch.clear();
            let mut add = |operation: Operation<'_>| {
                let key = Zone::Raw.stored_in(operation.key, &mut buffer);
                encode(&mut batch, peer, key, operation);
                peer.region().contains(key)
            };
            let is_proposed = may_write
                && indexes.clone().all(|index| add(operations.at(index)))
                && peer.takes_part(batch.as_bytes());
            match is_proposed {
                true => {
                    peer.propose_part(batch.as_bytes(), endings.sender(), None);
                    shard.enqueue_proposal(peer);
                }
                false => self.answer.progress[indexes.clone()].fill(Progress::Skipped),
            }
            is_proposed
        });
        endings
    }

    /// Waits for all writes, or until a finished or skipped part has waited long enough.
    async fn wait_for(&self, endings: &Endings) {
        let proposed: usize = self.parts.iter().map(|part| part.indexes.len()).sum();
        if proposed == self.call.operations.len() {
            endings.wait(self.parts.len().saturating_sub(1)).await;
        }
        let ended = self.shard.0.watch.until(now() + self.call.patience, endings.wait(0)).await;
        // A store that stops waits for pending parts, and then for their callers to ask.
        if ended.is_none() && !self.room.tickets().make_room(endings.open()) {
            endings.wait(0).await;
        }
        self.shard.0.metrics.proposed(Ending { outcome: Outcome::Done, times: endings.times() });
    }

    fn pending_bytes(&self, endings: &Endings) -> usize {
        let operations = self.call.operations.operations();
        let pending =
            self.parts.iter().enumerate().filter(|(it, _)| endings.outcome(*it).is_none());
        let indexes = pending.flat_map(|(_, part)| part.indexes.clone());
        indexes
            .map(|it| RegionOperations::message_bytes_of(operations.at(it)) + OPERATION_BYTES)
            .sum()
    }

    fn take_outcomes(&mut self, endings: &Endings, admitted: Admitted) {
        let admitted = LazyCell::new(|| Rc::new(admitted));
        let operations = self.call.operations.operations();
        for (number, part) in self.parts.iter().enumerate() {
            match endings.outcome(number) {
                Some(Ok(())) => {}
                Some(Err(refusal)) => {
                    for index in part.indexes.clone() {
                        self.answer.results.set_error(index, refusal.clone());
                    }
                }
                None => {
                    let ticket = self.issue_ticket(part, endings.forward(number), admitted.clone());
                    for index in part.indexes.clone().filter(|&index| !is_get(operations.at(index)))
                    {
                        self.answer.progress[index] = Progress::Pending(ticket);
                    }
                }
            }
        }
    }

    /// Lets a slow part go on as a call of its own. It stays admitted until it ends.
    fn issue_ticket(
        &self,
        part: &Part,
        ending: oneshot::Receiver<Ending>,
        admitted: Rc<Admitted>,
    ) -> Ticket {
        let (shard, begun, region) = (self.shard.clone(), self.begun, part.peer.id());
        let kind = if self.call.is_batch { CallKind::RawBatch } else { CallKind::RawWrite };
        self.room.tickets().issue(async move {
            let metrics = &shard.0.metrics;
            let waiting = pin!(async {
                metrics.is_for(region);
                match ending.await.map(|ending| metrics.proposed(ending)) {
                    Ok(Outcome::Refused(refusal)) => Err(refusal),
                    Ok(_) => Ok(()),
                    Err(oneshot::Canceled) => Err(Refusal::Undetermined),
                }
            });
            let (outcome, waits) = metrics.watch(begun, waiting).await;
            metrics.called(kind, begun, outcome.as_ref().err(), waits);
            drop(admitted);
            outcome
        })
    }

    /// Counts a batch as one call, and single operations as the calls that they stand for. Skipped
    /// and pending parts are counted when they end.
    fn count(&self, refused: Option<&Refusal>, waits: Waits) {
        let (metrics, EachAnswer { progress, results, .. }) = (&self.shard.0.metrics, &self.answer);
        if self.call.is_batch {
            let refused = refused.or(results.first_error());
            return metrics.called(CallKind::RawBatch, self.begun, refused, waits);
        }
        let (mut gets, mut writes) = (0, 0);
        for (index, operation) in self.call.operations.operations().iter().enumerate() {
            match results.at(index) {
                _ if refused.is_none() && progress[index] != Progress::Finished => {}
                OperationResult::Error(refusal) => {
                    metrics.called(CallKind::RawWrite, self.begun, Some(refusal), waits);
                }
                _ if is_get(operation) => gets += 1,
                _ => writes += 1,
            }
        }
        metrics.called_together(CallKind::RawGet, gets, self.begun, refused, waits);
        metrics.called_together(CallKind::RawWrite, writes, self.begun, refused, waits);
    }
}

fn is_get(operation: Operation<'_>) -> bool {
    matches!(operation.kind, OperationKind::Get)
}
