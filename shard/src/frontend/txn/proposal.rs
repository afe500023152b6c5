//! Decides a command, checks that its writes are allowed, and proposes them.
//!
//! Every command passes through [`Attempt::propose`], from [`commands`](super::commands) or from
//! [`starter`](super::starter). The function never waits, so the region's term and range cannot
//! change between the checks and the proposal.
//!
//! Hot path. What must not happen here: an allocation beside those of the [`Submitter`].

use super::reader::CommandWrites;
use super::{Transactions, pessimistic};
use crate::core::quotas::QuotaCheck;
use crate::error::ShardError;
use crate::replica::{Leadership, Peer};
use pinion_capnp::txn::Header;
use pinion_txn::LockTable;
use pinion_txn::command::{Command, Facts, Undecided};
use pinion_txn::latches::LatchGuard;
use pinion_txn::lease::record::is_only_epoch;
use pinion_txn::lock_queue::WriterTicket;
use pinion_types::{LockInfo, Refusal, Timestamp, TxnRefusal};
use std::ops::Deref;
use std::rc::Rc;

/// Keys of a cleanup that may be deferred. A large transaction is cleaned up in many calls, one
/// after the other, and each would wait.
const DEFERRED_KEYS_MAX: usize = 32;

/// A command whose keys are latched and read. `leadership` must be the peer's present one.
pub(super) struct Attempt<'a, C, V> {
    pub(super) txns: &'a Transactions,
    pub(super) peer: &'a Rc<Peer>,
    pub(super) leadership: &'a Leadership,
    pub(super) header: &'a Header,
    pub(super) command: &'a C,
    pub(super) facts: &'a [Facts<V>],
}

/// The steps in which an ordinary command differs from a command of a batch call.
pub(super) trait Submitter<'a> {
    /// The proof that the command is admitted.
    type Permit;
    /// What the caller keeps while it waits for the entry.
    type Receipt;

    /// The batch for the command's writes. It is empty at first.
    fn batch(&mut self) -> &mut CommandWrites<'a>;

    /// Admits the command. This is the last check, so an admitted command is always proposed.
    fn admit(&self, peer: &Peer) -> Result<Self::Permit, Refusal>;

    /// Gives the batch to the peer, which holds the latches until the entry is applied or refused.
    fn submit(self, peer: &Peer, latches: LatchGuard, permit: Self::Permit) -> Self::Receipt;
}

/// The result of an attempt.
pub(super) enum Decision<A, R> {
    /// The command has this answer if its entry is applied.
    Proposed(A, R),
    /// Nothing was written, and the caller gets its latches back.
    NotProposed(NotProposedReason<A>, LatchGuard),
}

/// Why a command was not proposed.
pub(super) enum NotProposedReason<A> {
    /// The command writes nothing, and has this answer.
    NoWrites(A),
    /// The rules of transactions refuse the command, or need something first.
    Undecided(Undecided),
    /// A pessimistic lock is in the way.
    Queued(LockInfo),
    /// The core has failed, or lacks disk space or memory.
    CoreRefuses(TxnRefusal),
}

impl<C: Command, V: Deref<Target = [u8]>> Attempt<'_, C, V> {
    /// Decides the command, and proposes its writes if all checks pass. `ticket` is the command's
    /// ticket in the queue of a pessimistic lock, if it has waited for one.
    #[inline]
    pub(super) fn propose<'b, P: Submitter<'b>>(
        self,
        latches: LatchGuard,
        ticket: Option<&WriterTicket>,
        mut submitter: P,
    ) -> Decision<C::Answer, P::Receipt> {
        let Self { txns, peer, leadership, command, facts, .. } = self;
        let batch = submitter.batch();
        let decided = match command.decide(facts, &mut leadership.clock.borrow_mut(), batch) {
            Ok(decided) => decided,
            Err(undecided) => {
                return Decision::NotProposed(NotProposedReason::Undecided(undecided), latches);
            }
        };
        if batch.0.is_empty() {
            return Decision::NotProposed(NotProposedReason::NoWrites(decided.answer), latches);
        }
        if let Err(refusal) = txns.core.check_failure() {
            return Decision::NotProposed(NotProposedReason::CoreRefuses(refusal.into()), latches);
        }
        if let Some(lock) = pessimistic::obstacle(leadership, command, ticket) {
            return Decision::NotProposed(NotProposedReason::Queued(lock), latches);
        }
        if command.adds_data()
            && let Err(refusal) = self.check_disk().and_then(|()| self.check_lock_memory(batch))
        {
            return Decision::NotProposed(NotProposedReason::CoreRefuses(refusal), latches);
        }
        let has_value_records = batch.has_value_records();
        let permit = match submitter.admit(peer) {
            Ok(permit) => permit,
            Err(refusal) => {
                return Decision::NotProposed(
                    NotProposedReason::CoreRefuses(refusal.into()),
                    latches,
                );
            }
        };
        latches.set_value_records(has_value_records);
        let may_defer = self.set_in_flight(&latches, decided.visible_from);
        let receipt = submitter.submit(peer, latches, permit);
        if may_defer {
            txns.proposer.defer(peer);
        } else {
            txns.proposer.enqueue_proposal(peer);
        }
        Decision::Proposed(decided.answer, receipt)
    }

    /// Refuses the command if a quota is exceeded, or the disk is nearly full. Deletions may use
    /// the disk's reserve. So may a new lease keeper's epoch, without which leases are neither
    /// renewed nor ended.
    fn check_disk(&self) -> Result<(), TxnRefusal> {
        if !self.command.only_deletes() && !is_only_epoch(self.command.changes()) {
            QuotaCheck::of(&self.txns.core).map_or(Ok(()), |it| {
                it.changes(self.command.changes(), &self.header.shrunk_prefixes)
            })?;
            return Ok(self.txns.core.check_writes()?);
        }
        // The commit writes the deleted values again, unless they have records of their own.
        let bytes = self.facts.iter().map(Facts::value_bytes).sum();
        let checked = self.txns.core.engine().check_writes_from_reserve(bytes);
        Ok(checked.map_err(|error| ShardError::from(error).refusal())?)
    }

    /// Refuses new locks if the core's locks take too much memory. Every replica keeps them.
    fn check_lock_memory(&self, batch: &CommandWrites<'_>) -> Result<(), TxnRefusal> {
        let used_bytes = self.txns.core.regions().locks_bytes();
        let bytes_max = self.txns.core.limits().locks_bytes_max;
        let share_bytes = pessimistic::share_of(bytes_max);
        if !batch.has_locks() || used_bytes <= share_bytes {
            return Ok(());
        }
        let start_ts = self.command.writer().map_or(Timestamp::ZERO, |writer| writer.start_ts);
        let own_in = |peer: Rc<Peer>| peer.with_locks(|locks| locks.byte_len_of(start_ts));
        let own_bytes = self.txns.core.peers().into_iter().map(own_in).sum();
        // A retry would not help a transaction that exceeds its share.
        if own_bytes > share_bytes {
            return Err(pessimistic::too_many_locks(share_bytes, own_bytes));
        }
        if used_bytes <= bytes_max {
            return Ok(());
        }
        // Return the oldest lock, so that the client resolves it if its owner has died.
        let oldest_of = |locks: &LockTable| locks.transactions_before(Timestamp::MAX, 1).pop();
        let oldest =
            self.txns.core.peers().into_iter().filter_map(|peer| peer.with_locks(oldest_of));
        let oldest = oldest.min_by_key(|lock| lock.start_ts);
        oldest.map_or(Ok(()), |lock| Err(TxnRefusal::Locked(lock)))
    }

    /// Shows the command's writes to other calls while they are in flight. Returns whether the
    /// proposal may be deferred.
    fn set_in_flight(&self, latches: &LatchGuard, visible_from: Timestamp) -> bool {
        let Self { peer, leadership, command, facts, .. } = *self;
        pessimistic::pass_on(leadership, command);
        latches.set_computed(command.computed_values(facts));
        latches.note_locks(facts);
        let ended = command.ended(facts);
        latches.set_in_flight(visible_from, ended);
        if ended.is_some() {
            // A waiter that needs more than the outcome ends the deferral itself.
            command.keys().for_each(|key| peer.tell_waiting(key.stored()));
        }
        command.is_cleanup()
            && facts.len() <= DEFERRED_KEYS_MAX
            && !latches.is_wanted()
            && (ended.is_some() || !peer.has_lock_waiters())
    }
}
