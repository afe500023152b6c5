//! Starts the small commands of a shared call without a future, a channel or a batch for each.
//!
//! A command takes the steps of [`run`](super::run) here without waiting, so its term and its range
//! cannot change in between. If a step would wait or refuse, or the command writes nothing, nothing
//! is proposed, and the caller runs it as an ordinary command.

use super::cleanup::add_locked_keys;
use super::facts::FREE_BYTES;
use super::reader::{Batch, MemoryReader};
use super::run::{KEY_BYTES_EXPECTED, TIME_AGE_MAX, set_in_flight};
use super::{CALL_BYTES, latest_named, pessimistic, prewrite_bytes};
use crate::core::Shard;
use crate::core::admission::Admitted;
use crate::core::writers::SlowedWrite;
use crate::replica::{Endings, Peer};
use futures_util::FutureExt as _;
use pinion_capnp::txn::{CommandResult, Header, InRegion, ResolveLocks, Resolved, SharedCommand};
use pinion_runtime::{Instant, now};
use pinion_txn::Key;
use pinion_txn::command::{Command, ResolveLock};
use pinion_types::{Refusal, RegionId};
use std::rc::Rc;

/// Keys of a command at most. For a larger one, a future of its own costs little.
const KEYS_MAX: usize = 32;

/// Starts the commands of one call.
pub(super) struct Starter<'a> {
    shard: &'a Shard,
    endings: &'a Endings,
    begun: Instant,
    proposed: usize,
    batch: Batch<'a>,
    /// The keys of the last cleanup.
    keys: Vec<Key>,
}

/// A command that only waits for its entry.
pub(super) struct Proposed {
    /// The result if the entry is applied.
    pub(super) result: CommandResult,
    /// Its number among the endings.
    pub(super) number: usize,
    pub(super) region: RegionId,
    pub(super) deadline: Option<Instant>,
    pub(super) admitted: Admitted,
}

impl Proposed {
    /// What became of the entry. `None` if the caller still waits for it.
    pub(super) fn outcome(&self, endings: &Endings) -> Option<Result<(), Refusal>> {
        let timed_out = || (now() >= self.deadline?).then_some(Err(Refusal::TimedOut));
        endings.outcome(self.number).or_else(timed_out)
    }
}

impl<'a> Starter<'a> {
    pub(super) fn new(shard: &'a Shard, endings: &'a Endings, begun: Instant) -> Self {
        let batch = Batch::new(shard, 2 * KEY_BYTES_EXPECTED);
        Self { shard, endings, begun, proposed: 0, batch, keys: Vec::new() }
    }

    /// Proposes a command's writes, if that needs no waiting.
    pub(super) fn start(&mut self, command: &SharedCommand) -> Option<Proposed> {
        let (header, bytes) = match command {
            SharedCommand::Prewrite(call) => (&call.header, prewrite_bytes(&call.command).ok()?),
            SharedCommand::ResolveLock(call) => (&call.header, 0),
            _ => return None,
        };
        if header.context.is_none() || bytes > FREE_BYTES || SlowedWrite::of(self.shard).is_some() {
            return None;
        }
        let peer = self.shard.txn_peer(header).ok()?;
        let (result, admitted) = match command {
            SharedCommand::Prewrite(call) => {
                let (answer, admitted) = self.propose(&peer, header, &call.command, bytes)?;
                (CommandResult::Prewrite(Ok(answer)), admitted)
            }
            &SharedCommand::ResolveLock(InRegion {
                command: ResolveLocks { start_ts, commit_ts },
                ..
            }) => {
                self.keys.clear();
                add_locked_keys(&peer, start_ts, KEYS_MAX + 1, &mut self.keys);
                let cleanup =
                    ResolveLock { start_ts, commit_ts, keys: std::mem::take(&mut self.keys) };
                let (locks, admitted) = self.propose(&peer, header, &cleanup, bytes)?;
                self.keys = cleanup.keys;
                (CommandResult::ResolveLock(Ok(Resolved { locks, has_more: false })), admitted)
            }
            _ => return None,
        };
        self.proposed += 1;
        let deadline = header.timeout.map(|timeout| self.begun + timeout);
        Some(Proposed { result, number: self.proposed - 1, region: peer.id(), deadline, admitted })
    }

    fn propose<C: Command>(
        &mut self,
        peer: &Rc<Peer>,
        header: &Header,
        command: &C,
        bytes: usize,
    ) -> Option<(C::Answer, Admitted)> {
        let (shard, batch, leadership) = (self.shard, &mut self.batch, peer.leadership());
        let (latest_ts, heard) = shard.0.timestamps.latest.get()?;
        let may_start = command.keys().count() <= KEYS_MAX
            && self.begun < heard + TIME_AGE_MAX
            && leadership.clock.borrow().is_started()
            && shard.is_expected(latest_named(header, command.latest_ts()), self.begun.max(heard))
            && command.keys().all(|key| peer.region().contains(key.stored()));
        if !may_start {
            return None;
        }
        leadership.clock.borrow_mut().learn_issued(header.issued_ts.max(latest_ts));
        let latches = leadership.latches.acquire(command).now_or_never()?;
        let mut facts = command.read(&MemoryReader::new(peer)).now_or_never()?.ok()?;
        latches.add_versions_in_flight(&mut facts);
        batch.0.clear();
        let decided = command.decide(&facts, &mut leadership.clock.borrow_mut(), batch).ok()?;
        let may_propose = !batch.0.is_empty()
            && peer.takes_part(batch.0.as_bytes())
            && pessimistic::obstacle(&leadership, command, None).is_none()
            && (!command.adds_data() || shard.check_room_for_locks(batch, command, &facts).is_ok());
        if !may_propose {
            return None;
        }
        let admitted = shard.admit(CALL_BYTES + bytes).ok()?;
        command.keys().for_each(|key| peer.count_write(key.stored()));
        latches.set_value_records(batch.has_value_records());
        let may_wait =
            set_in_flight(peer, &leadership, &latches, command, &facts, decided.visible_from);
        peer.propose_part(batch.0.as_bytes(), self.endings.sender(), Some(latches));
        match may_wait {
            true => shard.defer(peer),
            false => shard.enqueue_proposal(peer),
        }
        Some((decided.answer, admitted))
    }
}
