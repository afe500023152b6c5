//! Does the tries of the keeper's [`Backlog`]: it deletes the keys of leases that have ended, and
//! the grants that the writer has found locked.

use super::writer::LeaseWriter;
use super::{Keeper, WRITE_MAX};
use crate::coordinator::monotonic;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, select_biased};
use pinion_client::Error;
use pinion_runtime::Notify;
use pinion_runtime::{should_yield, yield_now};
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::backlog::{Attempt, Backlog, Cursor, Obstacle, Progress};
use pinion_txn::lease::record::Record;
use pinion_types::TxnRefusal;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Failed tries of a lease after which the next ones get no more time.
const SLOWER_MAX: u32 = 10;

pub(super) struct Cleaner<'a> {
    keeper: &'a Keeper,
    writer: &'a LeaseWriter<'a>,
    backlog: RefCell<Backlog>,
    /// Where the next try begins, for each lease whose members take several.
    cursors: RefCell<BTreeMap<LeaseId, Cursor>>,
    ticked: Notify,
}

impl<'a> Cleaner<'a> {
    pub(super) fn new(keeper: &'a Keeper, writer: &'a LeaseWriter<'a>) -> Self {
        Self {
            keeper,
            writer,
            backlog: RefCell::default(),
            cursors: RefCell::default(),
            ticked: Notify::default(),
        }
    }

    /// Makes it take over the writer's leases. A revoking client has usually deleted the keys by
    /// the next tick.
    pub(super) fn tick(&self) {
        self.ticked.notify();
    }

    pub(super) async fn run(&self) {
        let mut tries = FuturesUnordered::new();
        loop {
            let start = || self.backlog.borrow_mut().start(monotonic());
            tries.extend(std::iter::from_fn(start).map(|attempt| self.attempt(attempt)));
            select_biased! {
                () = self.ticked.wait().fuse() => self.take_over().await,
                () = tries.select_next_some() => {}
            }
            if should_yield() {
                yield_now().await;
            }
        }
    }

    async fn take_over(&self) {
        for id in self.writer.take_unfinished() {
            self.backlog.borrow_mut().add(id);
            if should_yield() {
                yield_now().await;
            }
        }
    }

    async fn attempt(&self, attempt: Attempt) {
        let outcome = Box::pin(self.finish_lease(attempt)).await;
        if let Some(obstacle) = outcome.err().filter(|_| attempt.failures == SLOWER_MAX) {
            log::warn!("the keys of lease {} cannot be deleted yet: {obstacle}", attempt.id);
        }
        if outcome == Ok(Progress::Complete) {
            self.cursors.borrow_mut().remove(&attempt.id);
        }
        self.backlog.borrow_mut().finish(attempt, outcome, monotonic());
    }

    async fn finish_lease(&self, attempt: Attempt) -> Result<Progress, Obstacle> {
        let (id, Keeper { cluster, table, .. }) = (attempt.id, self.keeper);
        let is_known = |it| Some(it) != attempt.behind && self.backlog.borrow().is_in_the_way(it);
        if table.borrow().is_due(id) {
            cluster.check_way(&Record::Grant(id).key(), attempt, &is_known).await?;
            if let Err(Error::Txn(TxnRefusal::Locked(lock))) = self.writer.end(vec![id]).await {
                return Err(Obstacle::Lock(lock.start_ts));
            }
        }
        // It was kept alive, or is back in the writer's queue.
        if table.borrow().contains(id) {
            return Ok(Progress::Complete);
        }
        let cluster = cluster.with_timeout(WRITE_MAX * (1 + attempt.failures.min(SLOWER_MAX)));
        let cursor = self.cursors.borrow().get(&id).cloned().unwrap_or_default();
        let Some(next) = cluster.try_delete_lease_keys(attempt, &cursor, &is_known).await? else {
            return Ok(Progress::Complete);
        };
        self.cursors.borrow_mut().insert(id, next);
        Ok(Progress::Partial)
    }
}
