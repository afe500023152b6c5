//! The connection's end of a server-side transaction, and the calls that are a part of one.

use super::caller::TxnCaller;
use super::taskless::TxnRunner;
use super::transaction::TxnSettings;
use super::{Responder, SessionState, time_for};
use pinion_capnp::txn::server_txn::{Begin, Reply, ReservedCommit, Step};
use pinion_capnp_server::server_txn::{self, Progress, Promise, Transaction as _};
use pinion_client::{Refusal, Timestamp};
use pinion_runtime::now;
use pinion_security::Rights;
use pinion_txn::Key;
use pinion_types::RegionId;
use std::cell::Cell;
use std::rc::Rc;

pub(super) struct Handle {
    runner: Rc<TxnRunner>,
    /// Whether the step that ends the transaction is queued.
    is_ending: Cell<bool>,
    /// Whether that step is a commit.
    commits: Cell<bool>,
    /// The region of its latest change, for the log line about a slow commit.
    changed: Cell<RegionId>,
    progress: Progress,
}

impl SessionState {
    /// Begins a transaction that has read these keys. The promise ends when it has its snapshot, or
    /// has failed.
    pub(super) fn begin(
        self: Rc<Self>,
        (options, rights): (Begin, Rc<Rights>),
        read_keys: Vec<Key>,
    ) -> (Handle, Promise) {
        // A beginning is often a part of another call, so it does not count as one.
        let timer = self.timer(false, RegionId(0)).only_logged();
        let (responder, begun) = Responder::new(Some(timer));
        let caller = TxnCaller::new(self, options.has_signs_of_life);
        caller.timer.add_earlier(&options);
        let deadline = now() + time_for(options.timeout);
        let handle = Handle {
            runner: TxnRunner::begin(
                TxnSettings { caller, options, rights, deadline },
                responder,
                read_keys,
            ),
            is_ending: Cell::new(false),
            commits: Cell::new(false),
            changed: Cell::default(),
            progress: Progress::new(deadline).pessimistic(options.is_pessimistic),
        };
        (handle, begun)
    }

    /// Reads as a new transaction does, and reserves the timestamp of that.
    pub(super) fn first_get(
        self: Rc<Self>,
        options: (Begin, Rc<Rights>),
        keys: Vec<Key>,
    ) -> Promise {
        let asked = now();
        let (handle, begun) = self.clone().begin(options, Vec::new());
        // The connection counts the one call.
        handle.caller().begin_permit.count_calls(&self);
        handle.caller().is_first_get.set(true);
        let reading = handle.call(Step::Get(keys));
        Box::pin(async move {
            let answer = reading.await;
            drop((handle, begun));
            let reply = answer?;
            let Reply::Found(_, read_ts) = reply else { return Ok(reply) };
            let reservation = self.gateway.reservations.issue(&self.gateway.core, (read_ts, asked));
            Ok(Reply::Reserving(Box::new((reservation, reply))))
        })
    }

    /// Takes the steps of a transaction that has read with a reservation.
    pub(super) fn commit_reserved(
        self: Rc<Self>,
        commit: ReservedCommit,
        rights: Rc<Rights>,
    ) -> Promise {
        let ReservedCommit { options, read_keys, write, observed_ts } = commit;
        let (handle, begun) = self.begin((options, rights), read_keys);
        handle.observe(observed_ts);
        drop(handle.call(write));
        let committing = handle.call(Step::Commit);
        Box::pin(async move {
            let answer = committing.await;
            drop(begun);
            answer
        })
    }
}

impl server_txn::Transaction for Handle {
    fn call(&self, mut step: Step) -> Promise {
        let caller = self.caller();
        self.progress.note(&step);
        caller.begin_permit.note_call(&caller.session);
        match step {
            Step::Commit | Step::CommitSerializable => {
                caller.begin_permit.count_calls(&caller.session);
                self.commits.set(self.commits.get() | !self.is_ending.replace(true));
            }
            Step::Rollback => self.give_up(),
            Step::Restart => {
                self.is_ending.set(false);
                self.commits.set(false);
                caller.has_given_up.set(false);
                caller.count_retry();
            }
            // It will be refused, and a slow commit would keep its memory beyond the connection.
            _ if self.is_ending.get() => step = Step::Write(Vec::new()),
            _ => {}
        }
        let (responder, promise) = Responder::new(caller.session.time_step(&step, &self.changed));
        self.runner.push(Ok((step, responder)));
        promise
    }

    fn fail(&self, refusal: Refusal) {
        self.progress.end();
        if !self.is_ending.replace(true) {
            self.runner.push(Err(refusal));
        }
    }

    fn observe(&self, ts: Timestamp) {
        self.caller().observed_ts.update(|latest| latest.max(ts));
    }

    fn ended_as(&self) -> Option<u64> {
        self.caller().ended_as.get()
    }

    fn progress(&self) -> Option<&Progress> {
        Some(&self.progress)
    }
}

impl Handle {
    fn caller(&self) -> &TxnCaller {
        &self.runner.settings.caller
    }

    /// Ends a wait for a lock, which would keep the transaction's other locks, unless a commit is
    /// queued behind it.
    fn give_up(&self) {
        let caller = self.caller();
        caller.begin_permit.count_calls(&caller.session);
        self.is_ending.set(true);
        caller.has_given_up.set(!self.commits.get());
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.give_up();
    }
}
