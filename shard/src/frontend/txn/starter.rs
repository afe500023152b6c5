//! Starts the small commands of a batch call without a future, a channel or a write batch for each.
//!
//! A command takes the steps of [`commands`](super::commands) here without waiting, so its term and
//! its range cannot change in between. If a step would wait or refuse, or the command writes
//! nothing, nothing is proposed, and the caller runs it as an ordinary command.

use super::cleanup::add_locked_keys;
use super::commands::{KEY_BYTES_EXPECTED, TIME_AGE_MAX};
use super::facts::FREE_BYTES;
use super::proposal::{Attempt, Decision, NotProposedReason, Submitter};
use super::reader::{CommandWrites, MemoryReader};
use super::{CALL_BYTES, RETRY_AFTER, Transactions, latest_named, prewrite_bytes};
use crate::core::admission::Admitted;
use crate::frontend::txn::outcomes::{Counted as _, Step};
use crate::proposals::writers::SlowedWrite;
use crate::replica::{Peer, ProposalResults};
use futures_util::FutureExt as _;
use pinion_capnp::txn::{BatchedCommand, CommandResult, Header, ResolveLocks, Resolved};
use pinion_capnp_server::FallbackReason;
use pinion_runtime::{Instant, now};
use pinion_txn::Key;
use pinion_txn::command::{Command, ResolveLock};
use pinion_txn::latches::LatchGuard;
use pinion_types::{Refusal, RegionId};
use std::rc::Rc;

/// Keys of a command at most. For a larger one, a future of its own costs little.
const KEYS_MAX: usize = 32;

/// Starts the commands of one call.
pub(super) struct Starter<'a> {
    txns: &'a Transactions,
    outcomes: &'a ProposalResults,
    begun: Instant,
    proposed: usize,
    batch: CommandWrites<'a>,
    /// The keys of the last cleanup.
    keys: Vec<Key>,
}

/// A command that only waits for its entry.
pub(super) struct ProposedPart {
    /// The result if the entry is applied.
    pub(super) result: CommandResult,
    /// Its number among the call's outcomes.
    pub(super) number: usize,
    pub(super) region: RegionId,
    pub(super) step: Step,
    pub(super) deadline: Option<Instant>,
    pub(super) admitted: Admitted,
}

impl ProposedPart {
    /// What became of the entry. `None` if the caller still waits for it.
    pub(super) fn outcome(&self, outcomes: &ProposalResults) -> Option<Result<(), Refusal>> {
        let timed_out = || (now() >= self.deadline?).then_some(Err(Refusal::TimedOut));
        outcomes.outcome(self.number).or_else(timed_out)
    }
}

impl<'a> Starter<'a> {
    pub(super) fn new(
        txns: &'a Transactions,
        outcomes: &'a ProposalResults,
        begun: Instant,
    ) -> Self {
        let batch = CommandWrites::new(&txns.core, 2 * KEY_BYTES_EXPECTED);
        Self { txns, outcomes, begun, proposed: 0, batch, keys: Vec::new() }
    }

    /// Proposes a command's writes, if that needs no waiting.
    pub(super) fn start(
        &mut self,
        command: &BatchedCommand,
    ) -> Result<ProposedPart, FallbackReason> {
        let (header, bytes) = match command {
            BatchedCommand::Prewrite(call) => {
                (&call.header, prewrite_bytes(&call.command).or(Err(FallbackReason::Large))?)
            }
            BatchedCommand::ResolveLock(call) => (&call.header, 0),
            _ => return Err(FallbackReason::Skipped),
        };
        if header.context.is_none() {
            return Err(FallbackReason::Leader);
        }
        if bytes > FREE_BYTES {
            return Err(FallbackReason::Large);
        }
        let peer = self.txns.txn_peer(header).or(Err(FallbackReason::Leader))?;
        let (result, step, admitted) = match command {
            BatchedCommand::Prewrite(call) => {
                let (answer, admitted) = self.propose(&peer, header, &call.command, bytes)?;
                (CommandResult::Prewrite(Ok(answer)), call.command.step(header), admitted)
            }
            BatchedCommand::ResolveLock(call) => {
                let ResolveLocks { start_ts, commit_ts } = call.command;
                self.keys.clear();
                add_locked_keys(&peer, start_ts, KEYS_MAX + 1, &mut self.keys);
                let cleanup =
                    ResolveLock { start_ts, commit_ts, keys: std::mem::take(&mut self.keys) };
                let (locks, admitted) = self.propose(&peer, header, &cleanup, bytes)?;
                self.keys = cleanup.keys;
                let resolved = Resolved { locks, has_more: false };
                (CommandResult::ResolveLock(Ok(resolved)), call.command.step(header), admitted)
            }
            _ => return Err(FallbackReason::Skipped),
        };
        self.proposed += 1;
        let deadline = header.timeout.map(|timeout| self.begun + timeout);
        Ok(ProposedPart {
            result,
            number: self.proposed - 1,
            region: peer.id(),
            step,
            deadline,
            admitted,
        })
    }

    fn propose<C: Command>(
        &mut self,
        peer: &Rc<Peer>,
        header: &Header,
        command: &C,
        bytes: usize,
    ) -> Result<(C::Answer, Admitted), FallbackReason> {
        let (txns, batch, leadership) = (self.txns, &mut self.batch, peer.leadership());
        let (latest_ts, heard) = txns.cluster.latest_timestamp().ok_or(FallbackReason::Leader)?;
        if command.keys().count() > KEYS_MAX {
            return Err(FallbackReason::Large);
        }
        // An ordinary command may ask the oracle here. This one needs a recent answer already.
        let may_start = self.begun < heard + TIME_AGE_MAX
            && leadership.clock.borrow().is_started()
            && txns
                .cluster
                .is_expected(latest_named(header, command.latest_ts()), self.begun.max(heard))
            && command.keys().all(|key| peer.region().contains(key.stored()));
        if !may_start {
            return Err(FallbackReason::Leader);
        }
        leadership.clock.borrow_mut().learn_issued(header.issued_ts.max(latest_ts));
        let latches =
            leadership.latches.acquire(command).now_or_never().ok_or(FallbackReason::Conflict)?;
        let facts = command.read(&MemoryReader::new(peer)).now_or_never();
        let mut facts = facts.and_then(Result::ok).ok_or(FallbackReason::Disk)?;
        if let Some(write) = SlowedWrite::of(&txns.core) {
            let written = command.keys().count() * KEY_BYTES_EXPECTED + command.value_bytes();
            write.try_pass(&[(peer.id(), written)]).then_some(()).ok_or(FallbackReason::Slowed)?;
        }
        latches.add_versions_in_flight(&mut facts);
        batch.0.clear();
        let attempt =
            Attempt { txns, peer, leadership: &leadership, header, command, facts: &facts };
        let submitter = BatchSubmitter { txns, batch, outcomes: self.outcomes, bytes };
        let (answer, admitted) = match attempt.propose(latches, None, submitter) {
            Decision::Proposed(answer, admitted) => (answer, admitted),
            Decision::NotProposed(NotProposedReason::CoreRefuses(_), _) => {
                return Err(FallbackReason::Busy);
            }
            Decision::NotProposed(..) => return Err(FallbackReason::Conflict),
        };
        // The keys count only at the end, because a command that falls back counts them itself.
        command.keys().for_each(|key| peer.count_write(key.stored()));
        Ok((answer, admitted))
    }
}

/// Proposes a small command of a batch call. It uses the call's write batch and its list of
/// outcomes.
struct BatchSubmitter<'a, 'b> {
    txns: &'a Transactions,
    batch: &'b mut CommandWrites<'a>,
    outcomes: &'a ProposalResults,
    /// The size of the command's keys and values.
    bytes: usize,
}

impl<'a> Submitter<'a> for BatchSubmitter<'a, '_> {
    type Permit = Admitted;
    type Receipt = Admitted;

    fn batch(&mut self) -> &mut CommandWrites<'a> {
        self.batch
    }

    fn admit(&self, peer: &Peer) -> Result<Admitted, Refusal> {
        if !peer.takes_part(self.batch.0.as_bytes()) {
            // No client sees this refusal: the command runs again as an ordinary one.
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        self.txns.calls.admit(CALL_BYTES + self.bytes)
    }

    fn submit(self, peer: &Peer, latches: LatchGuard, admitted: Admitted) -> Admitted {
        peer.propose_part(self.batch.0.as_bytes(), self.outcomes.sender(), Some(latches));
        admitted
    }
}
