//! How a command runs: latch its keys, read, decide, propose, answer.
//!
//! What the read phase has found is still true when the entry is applied:
//! - The leader has applied an entry of its own term before it serves, so the tree has every
//!   earlier entry.
//! - The latches are taken before the read phase, and the proposal holds them until it is applied
//!   or refused.
//! - Between the check of term and range and the proposal there is no `await`; an entry that is
//!   proposed in a lost term is refused, and one that meets a split changes nothing.
//! - A one-phase commit may rest on earlier ones that are still in flight. They have its term and
//!   range, and come before it in the log. If Raft refuses one of them, the successor is refused
//!   too. The same holds for a command that rests on a cleanup in flight.

use super::proposal::{Attempt, Decision, NotProposedReason, Submitter};
use super::reader::CommandWrites;
use super::{RETRY_AFTER, Transactions, pessimistic};
use crate::core::checks;
use crate::proposals::writers::SlowedWrite;
use crate::replica::{Leadership, Peer, Proposal, ProposalResult};
use pinion_capnp::txn::Header;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, SemaphorePermit};
use pinion_txn::Key;
use pinion_txn::command::{Command, Undecided};
use pinion_txn::latches::LatchGuard;
use pinion_txn::lock_queue::WriterTicket;
use pinion_types::{LockInfo, Outcome, Refusal, TxnRefusal};
use std::future::poll_fn;
use std::ops::Deref;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How old what a core knows of the oracle's time may be where it commits something.
pub(super) const TIME_AGE_MAX: Duration = Duration::from_secs(1);
/// Timestamps that a command asks for at most. One is enough, unless others name timestamps that
/// are ahead of the oracle.
const QUESTIONS_MAX: usize = 3;
/// How long a write waits for latches at most, if its call has a timeout. A client sends a prewrite
/// again after a second without an answer, and then no longer knows whether it has committed.
const LATCH_WAIT_MAX: Duration = Duration::from_millis(750);
/// A write leaves the queue of a latch when only one part in so many of its time is left. Smaller:
/// more writes are refused that could succeed. Larger: more refusals arrive too late.
const SPARE_DIVISOR: u32 = 4;
/// Bytes that a batch has capacity for at first, for each key: two versions with small values.
pub(super) const KEY_BYTES_EXPECTED: usize = 384;

/// A call that is done, or only waits for its entry.
pub(super) enum Started<A> {
    Done(A),
    Proposed {
        /// The answer if the entry is applied.
        answer: A,
        result: oneshot::Receiver<ProposalResult>,
        /// The permit for the values that were read. The entry has a copy of them.
        permit: Option<SemaphorePermit>,
    },
}

impl<A> Started<A> {
    pub(super) fn map<B>(self, change: impl FnOnce(A) -> B) -> Started<B> {
        match self {
            Self::Done(answer) => Started::Done(change(answer)),
            Self::Proposed { answer, result, permit } => {
                Started::Proposed { answer: change(answer), result, permit }
            }
        }
    }
}

/// What became of a try.
enum Tried<A> {
    /// The command is done.
    Done(A),
    /// Its writes are proposed. It has this answer if they are applied.
    Proposed(A, oneshot::Receiver<ProposalResult>),
    /// A pessimistic lock is in the way.
    Queued(LockInfo),
    /// The term or the range has changed, or a predecessor has failed: look at the region anew.
    Changed,
    /// Another transaction's lock is in the way.
    Blocked(LockInfo),
}

/// Proposes a command of any size. Its outcome arrives on a channel of its own.
struct OrdinarySubmitter<'a>(CommandWrites<'a>);

impl<'a> Submitter<'a> for OrdinarySubmitter<'a> {
    type Permit = ();
    type Receipt = oneshot::Receiver<ProposalResult>;

    fn batch(&mut self) -> &mut CommandWrites<'a> {
        &mut self.0
    }

    /// An ordinary call was admitted when it arrived.
    fn admit(&self, _: &Peer) -> Result<(), Refusal> {
        Ok(())
    }

    fn submit(self, peer: &Peer, latches: LatchGuard, (): ()) -> Self::Receipt {
        let Self(batch) = self;
        peer.propose_latched(Proposal::Write(batch.0.into_bytes()), Some(latches))
    }
}

impl Transactions {
    /// Waits for the entry of a call, if it has one.
    pub(super) async fn finish<A>(
        &self,
        started: Result<Started<A>, TxnRefusal>,
    ) -> Result<A, TxnRefusal> {
        let (answer, result, _permit) = match started? {
            Started::Done(answer) => return Ok(answer),
            Started::Proposed { answer, result, permit } => (answer, result, permit),
        };
        match result.await.map(|result| self.core.metrics().proposed(result)) {
            Ok(Outcome::Refused(refusal)) => Err(refusal.into()),
            Ok(_) => Ok(answer),
            Err(_) => Err(Refusal::Undetermined.into()),
        }
    }

    /// Runs a command on the region of a call, up to its proposal. Waits for other transactions'
    /// locks for as long as the call says.
    pub(super) fn start_command<C: Command>(
        &self,
        header: &Header,
        command: &C,
    ) -> impl Future<Output = Result<Started<C::Answer>, TxnRefusal>> {
        self.start_with_lock_wait(header, command, header.lock_wait)
    }

    /// The same, but it waits for locks for `lock_wait`.
    pub(super) async fn start_with_lock_wait<C: Command>(
        &self,
        header: &Header,
        command: &C,
        lock_wait: Duration,
    ) -> Result<Started<C::Answer>, TxnRefusal> {
        let late_at = header.timeout.filter(|_| command.writer().is_some()).map(late_at);
        self.check_header(header, command.latest_ts()).await?;
        // A slowed writer waits before it takes latches, so that it holds up no other call.
        if let Some(write) = SlowedWrite::of(&self.core) {
            let region = self.txn_peer(header)?.id();
            let bytes = command.keys().count() * KEY_BYTES_EXPECTED + command.value_bytes();
            let deadline = header.timeout.map(|timeout| pinion_runtime::now() + timeout);
            write.before(deadline).wait(region, bytes).await?;
        }
        let patience_ends = patience_ends(header, lock_wait);
        let mut ticket = None;
        loop {
            let peer = self.txn_peer(header)?;
            for key in command.keys() {
                checks::key_in_region(&peer.region(), key.stored())?;
                peer.count_write(key.stored());
            }
            let leadership = peer.leadership();
            leadership.clock.borrow_mut().learn_issued(header.issued_ts);
            if command.adds_data() || !leadership.clock.borrow().is_started() {
                self.learn_time(&leadership).await?;
            }
            let latches = self.latch(&peer, leadership.latches.acquire(command), late_at).await?;
            // The latches keep the facts true until the entry is applied.
            let (mut facts, permit) = self.read_facts(&peer, command).await?;
            latches.add_versions_in_flight(&mut facts);
            let attempt = Attempt {
                txns: self,
                peer: &peer,
                leadership: &leadership,
                header,
                command,
                facts: &facts,
            };
            match self.decide(attempt, latches, ticket.take()).await? {
                Tried::Queued(lock) => {
                    drop((facts, permit));
                    let (at, writer) = ((&*peer, &*leadership), command.writer());
                    let come =
                        pessimistic::wait_for_ticket(&self.core, at, writer, lock, patience_ends);
                    ticket = Some(Box::pin(come).await?);
                }
                Tried::Done(answer) => return Ok(Started::Done(answer)),
                Tried::Proposed(answer, result) => {
                    return Ok(Started::Proposed { answer, result, permit });
                }
                Tried::Changed => {}
                Tried::Blocked(lock) => {
                    drop((facts, permit));
                    let released = wait_for_lock(&peer, &lock, patience_ends);
                    let waiter = command.writer().map_or_default(|writer| writer.start_ts);
                    let waiting = self.core.metrics().wait_for_key(&lock.key, waiter, released);
                    if !Box::pin(waiting).await {
                        return Err(TxnRefusal::Locked(lock));
                    }
                }
            }
        }
    }

    /// Decides a command whose facts are known, and proposes its writes.
    async fn decide<C: Command, V: Deref<Target = [u8]>>(
        &self,
        Attempt { peer, leadership, header, command, facts, .. }: Attempt<'_, C, V>,
        mut latches: LatchGuard,
        ticket: Option<WriterTicket>,
    ) -> Result<Tried<C::Answer>, TxnRefusal> {
        let mut questions = 0;
        loop {
            if !peer.is_led_by(leadership) || latches.is_outdated() {
                return Ok(Tried::Changed);
            }
            let attempt = Attempt { txns: self, peer, leadership, header, command, facts };
            let submitter =
                OrdinarySubmitter(CommandWrites::new(&self.core, facts.len() * KEY_BYTES_EXPECTED));
            let reason = match attempt.propose(latches, ticket.as_ref(), submitter) {
                Decision::Proposed(answer, result) => return Ok(Tried::Proposed(answer, result)),
                Decision::NotProposed(reason, returned) => {
                    latches = returned;
                    reason
                }
            };
            let refused = match reason {
                // The answer rests on what is here, like that of a read.
                NotProposedReason::NoWrites(answer) => Ok(answer),
                NotProposedReason::Queued(lock) => return Ok(Tried::Queued(lock)),
                NotProposedReason::CoreRefuses(refusal) => return Err(refusal),
                NotProposedReason::Undecided(Undecided::Refused(refusal)) => Err(refusal),
                NotProposedReason::Undecided(Undecided::Blocked(lock)) => {
                    return Ok(Tried::Blocked(lock));
                }
                NotProposedReason::Undecided(Undecided::NeedsTimestamp)
                    if questions == QUESTIONS_MAX =>
                {
                    let issued_ts = leadership.clock.borrow().issued_ts();
                    return Err(match command.latest_ts() > issued_ts.next() {
                        // The caller has named a timestamp of the next second.
                        true => TxnRefusal::FromFuture(issued_ts),
                        // Others have.
                        false => Refusal::ServerBusy { retry_after: RETRY_AFTER }.into(),
                    });
                }
                NotProposedReason::Undecided(Undecided::NeedsTimestamp) => {
                    leadership.hear(self.cluster.timestamp().await?);
                    questions += 1;
                    continue;
                }
            };
            drop(ticket);
            // The answer has no entry of its own, but may rest on writes in flight. So it waits for
            // those, and for the confirmation of the leader.
            if !latches.release().await {
                return Ok(Tried::Changed);
            }
            self.reads.wait_until_readable(peer).await?;
            // A split in the meantime may have taken keys away, and another leader changed them.
            if !peer.is_led_by(leadership) {
                return Ok(Tried::Changed);
            }
            return refused.map(Tried::Done);
        }
    }
}

impl Transactions {
    /// Waits for a command's latches. A write with a time limit is refused while its caller still
    /// listens, so the caller knows that nothing was written.
    async fn latch(
        &self,
        peer: &Rc<Peer>,
        acquiring: impl Future<Output = LatchGuard>,
        late_at: Option<Instant>,
    ) -> Result<LatchGuard, Refusal> {
        let acquiring = pin!(self.past_deferred(peer, acquiring));
        let Some(late_at) = late_at else { return Ok(acquiring.await) };
        let wait_ends = late_at.min(pinion_runtime::now() + LATCH_WAIT_MAX);
        let latches = self.core.timer().until(wait_ends, acquiring).await;
        latches.ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// Waits for latches or locks that a deferred command may hold. If they are not free, that
    /// command is proposed at once.
    pub(super) async fn past_deferred<T>(
        &self,
        peer: &Rc<Peer>,
        free: impl Future<Output = T>,
    ) -> T {
        let mut free = pin!(free);
        poll_fn(|context| {
            let polled = free.as_mut().poll(context);
            if polled.is_pending() {
                self.proposer.enqueue_deferred(peer);
            }
            polled
        })
        .await
    }

    /// Makes sure that a region's clock is near the oracle's. What it commits without a timestamp
    /// of the client's would otherwise seem to be as old as the last call that had one. A new
    /// leader does not know either up to when records of transactions are removed.
    async fn learn_time(&self, leadership: &Leadership) -> Result<(), Refusal> {
        let is_started = leadership.clock.borrow().is_started();
        match self.cluster.latest_timestamp().filter(|(_, at)| at.elapsed() < TIME_AGE_MAX) {
            Some((latest, _)) if is_started => {
                leadership.clock.borrow_mut().learn_issued(latest);
            }
            _ => leadership.hear(self.cluster.timestamp().await?),
        }
        Ok(())
    }
}

/// When a write that begins now with this timeout stops waiting for latches.
fn late_at(timeout: Duration) -> Instant {
    pinion_runtime::now() + timeout.saturating_sub(timeout / SPARE_DIVISOR)
}

/// Until when a call waits for other transactions' locks.
pub(super) fn patience_ends(header: &Header, lock_wait: Duration) -> Instant {
    let wait = header.timeout.map_or(lock_wait, |timeout| lock_wait.min(timeout));
    pinion_runtime::now() + wait
}

/// Waits until a lock is gone. Returns `false` if the caller's patience ends first.
pub(super) async fn wait_for_lock(peer: &Peer, lock: &LockInfo, patience_ends: Instant) -> bool {
    let patience = patience_ends.since(pinion_runtime::now());
    // The client of an expired lock is probably gone, so the caller has to resolve the lock.
    let is_expired = lock.is_expired(peer.leadership().clock.borrow().issued_ts());
    !patience.is_zero()
        && !is_expired
        && timeout(patience, peer.wait_for_lock(&Key::new(&lock.key))).await == Some(true)
}
