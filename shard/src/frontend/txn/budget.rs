//! Reads whose answers need budget in the connection.
//!
//! A connection does not go on with its calls while its peer takes no answers, so whatever a call
//! has read stays in memory. As for raw calls, a read that can be large runs in a task. If its
//! answer is large, it is read again when the connection has budget for it.

use super::facts::{has_read_too_much, read_bytes_max};
use super::{Effect, Started, Transactions};
use crate::core::mailbox::NoAnswer;
use crate::frontend::calls::INITIAL_BUDGET_BYTES;
use crate::reads::disk_reads::SMALL_ANSWER_BYTES_MAX;
use pinion_capnp::txn::{
    FlatPage, Found, GetKeys, Header, InRegion, KeysAt, LockPage, ScanKeys, ScanLocks, TxnCommand,
};
use pinion_capnp::{SMALL_TXN_VALUE_BYTES_MAX, TxnAnswer};
use pinion_capnp_server::CallContext;
use pinion_runtime::SemaphorePermit;
use pinion_types::{LockInfo, Refusal, TxnRefusal};

/// By how much the budget of a scan grows with each attempt at least, because its later pairs may
/// be larger than the first.
const SCAN_BUDGET_FACTOR: usize = 2;
/// By how much the budget of a get of several keys grows with each attempt. Too small: more is read
/// twice. Too large: connections are charged for memory that they do not use.
const GET_BUDGET_FACTOR: usize = 4;
/// Bytes of the largest key and a small value. A page ends with the pair that passes its limit, and
/// is read once more if that pair is larger.
const PAIR_BYTES_MAX: usize = 80 << 10;

/// A read that does not know the size of its answer in advance.
pub(crate) trait BudgetedRead: Clone + TxnCommand<Answer: Send> + Send {
    /// Whether the read stops as soon as its answer is too large. Then it may run in its connection
    /// although it waits for the disk.
    const STOPS_EARLY: bool = false;

    /// Bytes of an answer that need no budget if the read runs in its connection, and does not stop
    /// early.
    const FREE_BYTES: usize = usize::MAX;

    /// Reads, on the core of the region. An answer of more than `bytes_max` bytes is not used.
    async fn run(
        &self,
        txns: &Transactions,
        header: &Header,
        bytes_max: usize,
    ) -> Result<Self::Answer, TxnRefusal>;

    /// Whether the read may wait for the disk while it holds a part of its answer.
    fn needs_task(&self) -> bool;

    /// Bytes of an answer, roughly.
    fn answer_bytes(answer: &Self::Answer) -> usize;

    /// Bytes that the answer has at most, or 0 if the call does not tell that.
    fn bytes_bound(&self) -> usize {
        0
    }

    /// If the read has given up for lack of budget, the budget for the next attempt.
    fn budget_wanted(&self, _: &TxnRefusal) -> Option<usize> {
        None
    }

    /// The budget for the next attempt, after this answer of `bytes` bytes had none.
    fn budget_after(&self, _: &Self::Answer, bytes: usize) -> usize {
        // With some more budget, an answer that grows all the time is not read for ever.
        bytes + bytes / 8
    }
}

/// The message in which the core of a region answers a read.
enum TxnTaskAnswer<C: BudgetedRead> {
    Answer(C::Answer),
    /// The connection has no budget for so many bytes yet, and gets its call back.
    TooLarge(usize, Box<InRegion<C>>),
}

impl Transactions {
    /// Does a read on the core of its region.
    pub(crate) async fn read_with_budget<C: BudgetedRead>(
        &self,
        mut call: InRegion<C>,
        call_context: &CallContext,
    ) -> TxnAnswer<C::Answer> {
        let home = self.core.id();
        let deadline = call.header.timeout.map(|timeout| self.core.metrics().arrived() + timeout);
        let limit = call_context.answer_limit().unwrap_or(usize::MAX);
        let budget = call_context.budget();
        let (mut spare, budget_bytes) = first_permit(call_context, call.command.bytes_bound());
        let mut taken = None;
        let mut charged =
            (budget_bytes > INITIAL_BUDGET_BYTES).then(|| budget.charge(budget_bytes));
        let mut bytes_max = budget_bytes.min(limit);
        loop {
            let sent =
                self.at_region(call, 0, Effect::Reads, async move |txns, header, command| {
                    let is_in_task = txns.core.id() != home;
                    if is_in_task || !command.needs_task() {
                        let bytes_max = if is_in_task || C::STOPS_EARLY {
                            bytes_max
                        } else {
                            bytes_max.max(C::FREE_BYTES.min(limit))
                        };
                        return txns
                            .read_at_most(header, command, bytes_max)
                            .await
                            .map(Started::Done);
                    }
                    let (header, command) = (header.clone(), command.clone());
                    let sent = txns.core.call(home, async move |txns: Transactions| {
                        let _under_way = txns.calls.enter();
                        txns.read_at_most(&header, &command, bytes_max).await
                    });
                    sent.await.map_err(NoAnswer::for_read)?.map(Started::Done)
                });
            match sent.await? {
                Ok(TxnTaskAnswer::Answer(answer)) => return Ok(Ok(answer)),
                Ok(TxnTaskAnswer::TooLarge(bytes, again)) => {
                    // The wanted budget is an estimate, so the answer may still be within the
                    // limit.
                    if bytes_max == limit {
                        call_context.check_answer(bytes)?;
                    }
                    let bytes = bytes.min(limit);
                    drop((spare.take(), charged.take(), taken.take()));
                    let waited = match deadline {
                        Some(deadline) => {
                            self.core.timer().until(deadline, budget.take(bytes)).await
                        }
                        None => Some(budget.take(bytes).await),
                    };
                    taken = Some(waited.ok_or(Refusal::TimedOut)?);
                    (call, bytes_max) = (*again, bytes);
                    call.header.timeout = deadline.map(|at| at.since(pinion_runtime::now()));
                }
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
    }

    async fn read_at_most<C: BudgetedRead>(
        &self,
        header: &Header,
        command: &C,
        bytes_max: usize,
    ) -> Result<TxnTaskAnswer<C>, TxnRefusal> {
        let bytes_wanted = match command.run(self, header, bytes_max).await {
            Ok(answer) => match C::answer_bytes(&answer) {
                bytes if bytes > bytes_max => command.budget_after(&answer, bytes),
                _ => return Ok(TxnTaskAnswer::Answer(answer)),
            },
            Err(refusal) => command.budget_wanted(&refusal).ok_or(refusal)?,
        };
        let call = InRegion { header: header.clone(), command: command.clone() };
        Ok(TxnTaskAnswer::TooLarge(bytes_wanted, Box::new(call)))
    }
}

/// Takes spare budget for a first attempt. Also returns how large its answer may be. A gateway
/// raises its limit on answers only when it expects a large one, which is then read only once.
fn first_permit(
    call_context: &CallContext,
    bytes_bound: usize,
) -> (Option<SemaphorePermit>, usize) {
    let limit = call_context.answer_limit().filter(|_| !call_context.presence().is_memory_short());
    let bytes_expected = limit.unwrap_or(0).min(bytes_bound);
    let take = |bytes: usize| Some((Some(call_context.budget().try_take_spare(bytes)?), bytes));
    let taken =
        take(bytes_expected.max(INITIAL_BUDGET_BYTES)).or_else(|| take(INITIAL_BUDGET_BYTES));
    taken.unwrap_or((None, SMALL_ANSWER_BYTES_MAX))
}

impl BudgetedRead for GetKeys {
    const FREE_BYTES: usize = SMALL_TXN_VALUE_BYTES_MAX;

    async fn run(
        &self,
        txns: &Transactions,
        header: &Header,
        bytes_max: usize,
    ) -> Result<Vec<Found>, TxnRefusal> {
        txns.txn_get(header, self, bytes_max).await
    }

    fn budget_wanted(&self, refusal: &TxnRefusal) -> Option<usize> {
        let TxnRefusal::Store(refusal @ Refusal::TooLarge { got, .. }) = refusal else {
            return None;
        };
        let (got, limit) = (usize::try_from(*got).ok()?, read_bytes_max(self.keys.len()));
        // The keys that were not read yet may have large values too.
        let wanted = (got * self.keys.len().min(GET_BUDGET_FACTOR)).min(limit);
        (has_read_too_much(refusal) && got <= limit).then_some(wanted)
    }

    fn needs_task(&self) -> bool {
        self.keys.len() > 1
    }

    fn answer_bytes(answer: &Vec<Found>) -> usize {
        answer.iter().map(value_bytes).sum()
    }
}

impl BudgetedRead for KeysAt {
    const STOPS_EARLY: bool = true;

    async fn run(
        &self,
        txns: &Transactions,
        header: &Header,
        bytes_max: usize,
    ) -> Result<Vec<Option<Found>>, TxnRefusal> {
        txns.txn_get_batch(header, self, bytes_max).await
    }

    fn needs_task(&self) -> bool {
        false
    }

    fn answer_bytes(answer: &Vec<Option<Found>>) -> usize {
        answer.iter().flatten().map(value_bytes).sum()
    }
}

impl BudgetedRead for ScanKeys {
    const STOPS_EARLY: bool = true;

    async fn run(
        &self,
        txns: &Transactions,
        header: &Header,
        bytes_max: usize,
    ) -> Result<FlatPage, TxnRefusal> {
        let scan = ScanKeys { bytes_max: self.bytes_max.min(bytes_max + 1), ..self.clone() };
        txns.txn_scan(header, &scan).await
    }

    fn needs_task(&self) -> bool {
        false
    }

    fn answer_bytes(answer: &FlatPage) -> usize {
        answer.pairs().size_bytes()
    }

    fn bytes_bound(&self) -> usize {
        self.bytes_max + PAIR_BYTES_MAX
    }

    fn budget_after(&self, page: &FlatPage, bytes: usize) -> usize {
        let pair_bytes = bytes.div_ceil(page.pairs().len().max(1));
        let full_bytes = self.limit.saturating_mul(pair_bytes + pair_bytes / 8);
        full_bytes.max(bytes * SCAN_BUDGET_FACTOR).min(self.bytes_bound()).max(bytes)
    }
}

impl BudgetedRead for ScanLocks {
    async fn run(
        &self,
        txns: &Transactions,
        header: &Header,
        _: usize,
    ) -> Result<LockPage, TxnRefusal> {
        txns.txn_locks(header, self).await
    }

    fn needs_task(&self) -> bool {
        false
    }

    fn answer_bytes(answer: &LockPage) -> usize {
        answer.locks.iter().map(lock_bytes).sum()
    }
}

/// Bytes of the value that a get has found.
pub(super) fn value_bytes(found: &Found) -> usize {
    found.value.as_deref().map_or(0, <[u8]>::len)
}

/// Bytes of a lock in an answer.
pub(super) fn lock_bytes(lock: &LockInfo) -> usize {
    size_of::<LockInfo>() + lock.key.len() + lock.primary.len()
}
