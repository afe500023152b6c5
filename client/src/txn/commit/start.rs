//! Prepares a commit, and gives it to the batches or to the slow route.

use super::{Answered, Committer};
use crate::call::{Admitted, NewWork, Retry};
use crate::txn::batches::Commit;
use crate::txn::read::ReadSet;
use crate::txn::{Transaction, UnfinishedCommit};
use crate::{Error, Timestamp};
use futures_channel::oneshot;
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::command::{CommitPath, Prewritten};
use std::cell::Cell;

impl Transaction {
    /// Commits the transaction. Returns the timestamp of the commit; for a transaction that has
    /// written nothing, that of its snapshot.
    ///
    /// # Errors
    /// [`Error::is_retryable`] says whether another transaction may succeed. After
    /// [`Error::TxnUndetermined`] nobody knows yet whether this one has.
    pub async fn commit(self) -> Result<Timestamp, Error> {
        self.open_steps.check()?;
        self.try_commit().await
    }

    /// Commits. Afterwards the transaction is only good for its footprint.
    pub(in crate::txn) async fn try_commit(&self) -> Result<Timestamp, Error> {
        // A batch has sent the prewrites of its draft, and they have all the changes.
        if let Some(unfinished) = self.unfinished.take() {
            self.writes.take();
            return self.finish_commit(unfinished).await;
        }
        if let Some(server_txn) = &self.snapshot.server_txn {
            return self.commit_at_gateway(server_txn).await;
        }
        if self.must_enter() {
            let first = self.writes.borrow().keys().next().cloned();
            self.enter(first.as_ref(), false).await?;
        }
        if self.concerns_leases() {
            return self.commit_with_leases().await;
        }
        if !self.snapshot.txns().inner.key_queues.is_empty() {
            self.join_queues().await?;
        }
        let locked = match self.reads_slowly() {
            true => self.prepare_commit().await?,
            false => Vec::new(),
        };
        if self.writes.borrow().is_empty() {
            return Ok(self.snapshot.read_ts());
        }
        let txns = self.snapshot.txns();
        let observed_ts = match self.options.strict {
            true => self.strict_timestamp().await?,
            false => txns.inner.clocks.observed(),
        };
        let reads_to_validate = self.reads_to_validate();
        let mut admitted = Admitted::default();
        if self.snapshot.is_new() && !self.locking.is_in_use() {
            admitted = self.admit_blind_commit().await?;
        }
        let retry = self.snapshot.retry();
        let commit = Commit {
            start_ts: self.start_ts.get(),
            read_ts: self.seen.borrow().has_any().then_some(self.snapshot.read_ts()),
            observed_ts,
            begun: self.begun.get(),
            arrived: self.arrived,
            deadline: retry.deadline,
            lock_wait: self.options.lock_wait,
            mutations: self.take_mutations(),
        };
        // A batch does only prewrites. It neither validates, nor computes, nor names locks.
        if reads_to_validate.is_some() || self.reads_slowly() || self.leasing.needs_validation() {
            let commit_ts = self.commit_alone(commit, reads_to_validate, admitted).await?;
            self.locking.forget(&locked);
            return Ok(commit_ts);
        }
        let (caller, ended) = oneshot::channel();
        txns.commit_in_batches(commit, move |outcome| drop(caller.send(outcome)));
        match ended.await.map_err(|_| Error::Ended)? {
            Ok(commit_ts) => {
                admitted.answer(retry.time());
                Ok(commit_ts)
            }
            Err(unsent) if unsent.answers.is_empty() => {
                self.commit_alone(unsent.commit, None, admitted).await
            }
            Err(unfinished) => {
                // The wait for a lock or a leader must not count as load in the core's window.
                drop(admitted);
                self.finish_commit(unfinished).await
            }
        }
    }

    /// A strict commit needs a fresh timestamp, to follow the commits of other clients.
    async fn strict_timestamp(&self) -> Result<Timestamp, Error> {
        let txns = self.snapshot.txns();
        let Retry { deadline, timeout, .. } = self.snapshot.retry();
        let issued = txns.router().timer().until(deadline, txns.timestamp_until(deadline)).await;
        issued.ok_or(Error::timed_out(timeout))?
    }

    /// Commits without batches.
    #[compiled_once(?Send)]
    async fn commit_alone(
        &self,
        mut whole: Commit,
        reads_to_validate: Option<Box<ReadSet>>,
        admitted: Admitted,
    ) -> Result<Timestamp, Error> {
        let may_have_locks = Cell::new(false);
        let mut commit = Committer::new(self, &whole, &may_have_locks);
        commit.reads_to_validate = reads_to_validate;
        let mutations = std::mem::take(&mut whole.mutations);
        // Most commits end with their first call. They need none of the large future of `go_on`.
        let commit_ts = match commit.only_region(&mutations) {
            None => commit.go_on(mutations, Vec::new()).await?,
            Some(entry) => match commit.send((entry, commit.command(mutations))).await {
                (_, Ok(Ok(Prewritten::Committed(commit_ts)))) => commit_ts,
                answered => commit.go_on(answered.0.clone(), vec![answered]).await?,
            },
        };
        if commit.retry.tries == 0 {
            admitted.answer(commit.retry.time());
        }
        commit.txns.inner.clocks.observe(commit_ts);
        Ok(commit_ts)
    }

    /// Goes on with a commit whose first prewrites a batch has sent.
    #[compiled_once(?Send)]
    async fn finish_commit(&self, unfinished: Box<UnfinishedCommit>) -> Result<Timestamp, Error> {
        let UnfinishedCommit { commit: whole, path, answers } = *unfinished;
        let may_have_locks = Cell::new(path != CommitPath::OnePhase);
        let mut commit = Committer::new(self, &whole, &may_have_locks);
        commit.path = path;
        let answers = answers.into_iter().map(|(range, it)| (whole.mutations[range].to_vec(), it));
        let answers: Vec<Answered> = answers.collect();
        let commit_ts = commit.go_on(whole.mutations, answers).await?;
        commit.txns.inner.clocks.observe(commit_ts);
        Ok(commit_ts)
    }

    /// A transaction that has read nothing begins its work with the commit.
    #[compiled_once(?Send)]
    async fn admit_blind_commit(&self) -> Result<Admitted, Error> {
        let Some(first) = self.writes.borrow().keys().next().cloned() else {
            return Ok(Admitted::default());
        };
        let work = NewWork::commit(self.size.get().bytes);
        self.snapshot.admit(first.stored(), work, &self.snapshot.retry()).await
    }

    /// Computes the values of keys that were read. A transaction that has pessimistic locks gets
    /// those of all keys that it writes, and they are returned.
    #[compiled_once(?Send)]
    async fn prepare_commit(&self) -> Result<Vec<Key>, Error> {
        self.locking.check()?;
        self.compute_here(self.computed_and_seen()).await?;
        if !self.locking.is_in_use() || self.writes.borrow().is_empty() {
            return Ok(Vec::new());
        }
        self.check_locked_keys()?;
        let keys: Vec<Key> = self.writes.borrow().keys().cloned().collect();
        self.lock_for_writing(keys.clone()).await?;
        Ok(keys)
    }
}
