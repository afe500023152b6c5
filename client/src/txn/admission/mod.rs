//! The admission of a transaction by the leader of its first key.
//!
//! While the stores answer quickly, a transaction just begins. Once one has been slow, each new
//! transaction asks the core of its first read or write for a place, and that core decides for all
//! its clients. Later steps and tries ask nobody.
//!
//! A snapshot that has waited would meet many conflicts. So the first try of `transact` then takes
//! its timestamp after its admission, unless its program has already seen one.
//!
//! Invariant: each step that uses the timestamp first passes [`Transaction::must_enter`].

mod deferred_start;
mod places;

pub(crate) use deferred_start::DeferredStart;
pub(super) use deferred_start::Placeholder;
pub(super) use places::Places;

use super::{Draft, Transaction, TxnClient, TxnOptions};
use crate::call::Retry;
use crate::{Error, Timestamp};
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
    /// Whether it takes a new timestamp after a long wait.
    may_move: Cell<bool>,
    /// Set if it has begun without a timestamp.
    deferred: Option<DeferredStart>,
    /// Steps that start together wait for one admission.
    one_at_a_time: Mutex<()>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// It has taken no step.
    #[default]
    New,
    /// It needs a place.
    Asking,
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
        let Some(deferred) = self.inner.placeholder.defer_start() else {
            let transaction = self.transaction_at(self.new_start(deadline).await?.0, options);
            transaction.entrance.may_move.set(true);
            return Ok(transaction);
        };
        let mut transaction = self.transaction_at(deferred.placeholder, options);
        transaction.entrance.deferred = Some(deferred);
        transaction.entrance.stage.set(Stage::Asking);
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
        if may_move && is_long_wait(retry.begun().elapsed(), retry.time()) {
            draft.begin_at(self.new_start_within(&retry).await?);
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

    async fn new_start_within(&self, retry: &Retry) -> Result<(Timestamp, Instant), Error> {
        let asking = self.new_start(retry.deadline);
        let issued = self.router().timer().until(retry.deadline, asking).await;
        issued.ok_or(Error::timed_out(retry.timeout))?
    }
}

impl Transaction {
    /// Whether a step has to [enter](Self::enter) before it uses the timestamp.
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

    /// Waits until the leader of a key admits the transaction, and takes its timestamp if that is
    /// due. The step `locks` the key, or uses it in another way.
    #[compiled_once(?Send)]
    pub(super) async fn enter(&self, key: Option<&Key>, locks: bool) -> Result<(), Error> {
        let Entrance { stage, may_move, deferred, one_at_a_time } = &self.entrance;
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
        self.check_shown_start()?;
        let has_waited = may_move.get() && is_long_wait(self.arrived.elapsed(), retry.timeout);
        if deferred.is_some() || has_waited {
            let (start_ts, asked) = self.txns().new_start_within(&retry).await?;
            deferred.iter().try_for_each(|deferred| deferred.set(start_ts))?;
            if deferred.is_some() || may_move.get() {
                self.start_ts.set(start_ts);
                self.begun.set(asked);
                self.snapshot.read_ts.set(start_ts);
            }
        }
        stage.set(Stage::Entered);
        Ok(())
    }

    /// Lets its calls go before new work, because it was admitted elsewhere.
    #[doc(hidden)]
    pub fn mark_admitted(&self) {
        self.snapshot.has_begun.set(true);
    }

    /// The timestamp that identifies the transaction, and that of its first snapshot. Its outcome
    /// can be asked for by this.
    ///
    /// Under overload, the first try of `transact` has none before its first read or lock. It then
    /// gets a recent one that identifies nothing, and runs again whatever its result.
    pub fn start_ts(&self) -> Timestamp {
        self.entrance.may_move.set(false);
        self.entrance.deferred.as_ref().map_or(self.start_ts.get(), DeferredStart::show)
    }

    /// The timestamp of its snapshot. That moves forward when it locks a key that has changed.
    pub fn read_ts(&self) -> Timestamp {
        self.start_ts().max(self.snapshot.read_ts())
    }

    /// Its start, if it has begun without a timestamp.
    pub(crate) fn deferred_start(&self) -> Option<&DeferredStart> {
        self.entrance.deferred.as_ref()
    }

    /// See [`DeferredStart::check`].
    pub(super) fn check_shown_start(&self) -> Result<(), Error> {
        self.deferred_start().map_or(Ok(()), DeferredStart::check)
    }

    /// Notes that a draft has taken steps for it.
    pub(super) fn note_entered(&self) {
        self.entrance.stage.set(Stage::Entered);
    }
}
