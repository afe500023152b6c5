//! The admission of a transaction by the leader of its first key.
//!
//! While the stores answer quickly, a transaction just begins. Once one has been slow, each new
//! transaction asks the core of its first read or write for a place, and that core decides for all
//! its clients. Later steps and tries ask nobody.
//!
//! A snapshot that has waited would meet many conflicts. So the first try of `transact` then takes
//! its snapshot after its admission, and until then has only a spare timestamp that identifies it.
//!
//! Invariant: each step that uses the snapshot first passes [`Transaction::must_enter`].

mod places;
mod spare_starts;

pub(super) use places::Places;
pub(super) use spare_starts::SpareStarts;

use super::{Draft, Transaction, TxnClient, TxnOptions};
use crate::call::Retry;
use crate::{Error, Timestamp, TxnRefusal};
use futures_util::lock::Mutex;
use pinion_capnp::overload::is_long_wait;
use pinion_runtime::{Instant, compiled_once, now};
use pinion_txn::Key;
use std::cell::Cell;
use std::time::Duration;

/// How far a transaction is with its admission.
#[derive(Default)]
pub(super) struct Entrance {
    stage: Cell<Stage>,
    /// Whether it takes a new snapshot after a long wait.
    may_move: Cell<bool>,
    /// Whether its program has asked for the timestamp of a snapshot that it did not have yet.
    has_shown_spare: Cell<bool>,
    /// How long before the transaction began its spare timestamp was asked for.
    pub(super) spare_age: Duration,
    /// Steps that start together wait for one admission.
    one_at_a_time: Mutex<()>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// It has taken no step.
    #[default]
    New,
    /// It has a snapshot, and needs a place.
    Asking,
    /// It needs both.
    Deferred,
    Entered,
}

impl TxnClient {
    /// Begins a try of a transaction that runs again after a conflict.
    pub(super) async fn begin_try(
        &self,
        options: TxnOptions,
        &Retry { deadline, tries, .. }: &Retry,
    ) -> Result<Transaction, Error> {
        let may_move = tries == 0 && options.tries_max == u32::MAX && self.defers_snapshots();
        if may_move && self.calls.asks_leaders() {
            return self.begin_deferred(options, deadline).await;
        }
        let begun = now();
        let timeout = options.timeout;
        let transaction = self.begin_until(options, Some(deadline)).await?;
        self.note_wait_for_timestamp(begun, timeout);
        transaction.entrance.may_move.set(may_move);
        Ok(transaction)
    }

    #[compiled_once(?Send)]
    async fn begin_deferred(
        &self,
        options: TxnOptions,
        deadline: Instant,
    ) -> Result<Transaction, Error> {
        let Some((start_ts, asked)) = self.inner.spare_starts.take() else {
            let start_ts = self.timestamp_with_spares(deadline).await?;
            let transaction = self.transaction_at(start_ts, options);
            transaction.entrance.may_move.set(true);
            return Ok(transaction);
        };
        let mut transaction = self.transaction_at(start_ts, options);
        transaction.begun = asked;
        transaction.entrance.spare_age = asked.elapsed();
        transaction.entrance.stage.set(Stage::Deferred);
        Ok(transaction)
    }

    /// Notes that a transaction with this timeout has got the timestamp for which it `asked`.
    #[inline]
    pub(crate) fn note_wait_for_timestamp(&self, asked: Instant, timeout: Duration) {
        if is_long_wait(asked.elapsed() / 2, timeout) {
            self.calls.note_overload();
        }
    }

    /// Whether a draft has to be [admitted](Self::admit_draft) before it reads a key.
    #[inline]
    pub(crate) fn must_ask(&self, draft: &Draft, key: &Key) -> bool {
        draft.is_new() && self.calls.asks_leaders() && self.admitting_core(key).is_some()
    }

    /// Waits until the leader of a key admits a draft. If nobody has seen its timestamp, it
    /// `may_move`, and gets a new one after a long wait.
    pub(crate) async fn admit_draft(
        &self,
        draft: &mut Draft,
        key: &Key,
        may_move: bool,
    ) -> Result<(), Error> {
        let retry = draft.retry();
        let is_paced = self.ask_leader(Some(key), &retry).await?;
        let asked = now();
        if may_move && is_long_wait(asked.since(retry.begun()), retry.time()) {
            draft.begin_at((self.new_snapshot(&retry).await?, asked));
        }
        draft.note_place(is_paced);
        Ok(())
    }

    /// Waits for a place at the leader of a key. Returns whether that paces the client.
    async fn ask_leader(&self, key: Option<&Key>, retry: &Retry) -> Result<bool, Error> {
        match key.and_then(|key| self.admitting_core(key)) {
            Some(leader) => self.wait_for_place(leader, retry).await,
            None => Ok(false),
        }
    }

    async fn new_snapshot(&self, retry: &Retry) -> Result<Timestamp, Error> {
        let asking = self.timestamp_with_spares(retry.deadline);
        let issued = self.router().timer().until(retry.deadline, asking).await;
        let read_ts = issued.ok_or(Error::timed_out(retry.timeout))??;
        self.inner.clocks.observe(read_ts);
        Ok(read_ts)
    }
}

impl Transaction {
    /// Whether a step has to [enter](Self::enter) before it uses the snapshot.
    #[inline]
    pub(super) fn must_enter(&self) -> bool {
        let stage = &self.entrance.stage;
        if stage.get() == Stage::New {
            let asks = self.txns().calls.asks_leaders()
                && self.snapshot.is_new()
                && !self.snapshot.uses_gateway();
            stage.set(if asks { Stage::Asking } else { Stage::Entered });
        }
        stage.get() != Stage::Entered
    }

    /// Waits until the leader of a key admits the transaction, and takes its snapshot if that is
    /// due. The step `locks` the key, or uses it in another way.
    #[compiled_once(?Send)]
    pub(super) async fn enter(&self, key: Option<&Key>, locks: bool) -> Result<(), Error> {
        let Entrance { stage, may_move, one_at_a_time, .. } = &self.entrance;
        let _guard = one_at_a_time.lock().await;
        if stage.get() == Stage::Entered {
            return Ok(());
        }
        let retry = self.snapshot.retry();
        if let Some(key) = key.filter(|_| locks) {
            self.follow_pause_of(key).await?;
        }
        if self.snapshot.is_new() && self.txns().ask_leader(key, &retry).await? {
            self.mark_admitted();
        }
        let is_deferred = stage.get() == Stage::Deferred;
        if is_deferred || (may_move.get() && is_long_wait(self.begun.elapsed(), retry.timeout)) {
            let read_ts = self.txns().new_snapshot(&retry).await?;
            if is_deferred || may_move.get() {
                self.snapshot.read_ts.set(read_ts);
            }
        }
        self.check_shown_snapshot()?;
        stage.set(Stage::Entered);
        Ok(())
    }

    /// Lets its calls go before new work, because it was admitted elsewhere.
    #[doc(hidden)]
    pub fn mark_admitted(&self) {
        self.snapshot.has_begun.set(true);
    }

    /// The timestamp of its snapshot. That moves forward when it locks a key that has changed.
    pub fn read_ts(&self) -> Timestamp {
        let Entrance { stage, may_move, has_shown_spare, .. } = &self.entrance;
        may_move.set(false);
        has_shown_spare.update(|has| has || stage.get() == Stage::Deferred);
        self.snapshot.read_ts()
    }

    /// Fails if its program has taken a spare timestamp for that of the snapshot. It may have read
    /// old values there, so it has to run again, whatever its result.
    pub(super) fn check_shown_snapshot(&self) -> Result<(), Error> {
        match self.entrance.has_shown_spare.get() {
            true => Err(Error::Txn(TxnRefusal::RolledBack)),
            false => Ok(()),
        }
    }

    /// When its program began it.
    pub(super) fn arrived(&self) -> Instant {
        self.begun + self.entrance.spare_age
    }

    /// Notes that a draft has taken steps for it.
    pub(super) fn note_entered(&self) {
        self.entrance.stage.set(Stage::Entered);
    }
}
