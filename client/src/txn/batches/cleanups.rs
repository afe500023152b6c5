//! The cleanups of concurrent commits leave with the client's next prewrite to their core.
//!
//! A cleanup that leaves alone costs the store a packet and a call, only to wait there for its
//! region's next entry. While it is held here, other clients that need its keys wait. So it is held
//! no longer than its commit took, and not at all after a lone commit.

use super::Core;
use crate::call::{
    Batch, Departure, Destination, Kind, Reply, Retry, Unfinished, outcome_of_command,
};
use crate::routing::Entry;
use crate::txn::TxnClient;
use crate::{Options, RegionId, Timestamp};
use pinion_capnp::Client as Connection;
use pinion_capnp::client::scope::TrafficClass;
use pinion_capnp::txn::{BatchedCommand, CommandBatch, CommandResult, InRegion, ResolveLocks};
use pinion_runtime::{Instant, now, sleep, spawn};
use pinion_txn::Key;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How long a cleanup is held at most, however slow its commit was.
const HOLD_MAX: Duration = Duration::from_millis(5);

/// The cleanups that one client holds.
#[derive(Default)]
pub(crate) struct Cleanups {
    /// One batch for each core at most.
    held: RefCell<Vec<HeldBatch>>,
    /// Counts the starts and the ends of commits.
    events: Cell<u64>,
}

struct HeldBatch {
    core: Core,
    /// The options of its first part. The caller that releases it may have almost no time.
    options: Rc<Options>,
    /// When it leaves at the latest.
    due: Instant,
    parts: Vec<Cleanup>,
}

/// Cleanups that are held no longer.
struct Released(Vec<Cleanup>);

/// The end of a transaction's locks in one region.
pub(in crate::txn) struct Cleanup {
    entry: Rc<Entry>,
    /// The first key and the last.
    keys: [Key; 2],
    command: ResolveLocks,
}

/// When a commit began.
#[derive(Clone, Copy)]
pub(in crate::txn) struct CommitStart {
    time: Instant,
    event: u64,
}

impl Cleanup {
    pub(in crate::txn) fn new(
        entry: Rc<Entry>,
        keys: [Key; 2],
        start_ts: Timestamp,
        commit_ts: Option<Timestamp>,
    ) -> Self {
        Self { entry, keys, command: ResolveLocks { start_ts, commit_ts } }
    }
}

impl Cleanups {
    pub(in crate::txn) fn begin_commit(&self) -> CommitStart {
        CommitStart { time: now(), event: self.count_event() }
    }

    /// Returns how long the commit's cleanups may be held.
    pub(in crate::txn) fn end_commit(&self, start: CommitStart) -> Duration {
        let was_alone = self.count_event() == start.event + 1;
        if was_alone { Duration::ZERO } else { start.time.elapsed().min(HOLD_MAX) }
    }

    fn count_event(&self) -> u64 {
        self.events.replace(self.events.get() + 1)
    }

    fn take(&self, is_wanted: impl Fn(&HeldBatch) -> bool) -> Option<HeldBatch> {
        let mut held = self.held.borrow_mut();
        let index: usize = held.iter().position(is_wanted)?;
        Some(held.swap_remove(index))
    }
}

impl TxnClient {
    /// Adds a cleanup to its core's batch, which then leaves within `hold_max`.
    pub(in crate::txn) fn hold_cleanup(&self, core: Core, cleanup: Cleanup, hold_max: Duration) {
        self.begin_cleanup();
        let due: Instant = now() + hold_max;
        let mut held = self.held_cleanups.held.borrow_mut();
        let batch: &mut HeldBatch = match held.iter().position(|batch| batch.core == core) {
            Some(index) => &mut held[index],
            None => held.push_mut(HeldBatch {
                core,
                options: self.calls.options().clone(),
                due,
                parts: Vec::new(),
            }),
        };
        if batch.parts.is_empty() || due < batch.due {
            batch.due = due;
            spawn(self.clone().release_after(hold_max, core, due));
        }
        batch.parts.push(cleanup);
        drop(held);
        self.release(|batch| batch.parts.len() == CommandBatch::COUNT_MAX);
    }

    /// Lets all cleanups for a core leave.
    pub(in crate::txn) fn release_cleanups(&self, core: Core) {
        self.release(|batch| batch.core == core);
    }

    /// Lets the cleanups leave that a call in this region could wait for.
    pub(in crate::txn) fn release_cleanups_in(&self, region: RegionId) {
        self.release(|batch| batch.parts.iter().any(|part| part.entry.region.id == region));
    }

    /// Lets the cleanup of this key leave.
    pub(in crate::txn) fn release_cleanup_of(&self, core: Core, key: &Key) {
        let has_key = |Cleanup { keys: [first, last], .. }: &Cleanup| first <= key && key <= last;
        self.release(|batch| batch.core == core && batch.parts.iter().any(has_key));
    }

    fn release(&self, is_wanted: impl Fn(&HeldBatch) -> bool) {
        let Some(batch) = self.held_cleanups.take(is_wanted) else { return };
        let txns = self.with_calls(self.calls.with_options(batch.options));
        let (store, core) = batch.core;
        let to =
            Destination { store, core, traffic_class: TrafficClass::Shared, kind: Kind::Cleanups };
        // A prewrite or a get that overtook the cleanup of its key would meet the lock.
        txns.calls.send_first(&txns, to, Released(batch.parts));
    }

    async fn release_after(self, hold: Duration, core: Core, due: Instant) {
        if !hold.is_zero() {
            sleep(hold).await;
        }
        // The batch may have left, and a later one may have more time.
        self.release(|batch| batch.core == core && batch.due <= due);
    }

    async fn clean_up_alone(self, part: Cleanup, unfinished: Option<Unfinished>) {
        let unfinished = unfinished.unwrap_or(Unfinished::Untried);
        let settled = self
            .calls
            .settle(&part.entry, unfinished, &self.calls.retry(), outcome_of_command)
            .await;
        if !settled.ok().flatten().as_ref().is_some_and(is_done) {
            let ResolveLocks { start_ts, commit_ts } = part.command;
            self.resolve_region(start_ts, commit_ts, &part.keys[0]).await;
        }
        self.end_cleanup();
    }
}

impl Batch for Released {
    type Owner = TxnClient;

    async fn send(self, txns: &TxnClient, to: Destination) {
        let Self(parts) = self;
        // A lone cleanup does not depart, because a call of its own is never skipped.
        let is_batch = parts.len() > 1 && txns.calls.batcher().may_batch(to);
        let deadline = now() + txns.calls.timeout();
        let departing = parts.iter().filter(|_| is_batch).map(|part| (&part.entry, deadline));
        let send = async |connection: &Connection, _: &Entry, retry: &Retry| {
            let command = |part: &Cleanup| {
                let header = txns.txn_header(&part.entry, retry, Duration::ZERO);
                BatchedCommand::ResolveLock(InRegion { header, command: part.command })
            };
            let call = CommandBatch::of_cleanups(parts.iter().map(command).collect());
            connection.each_command(&call).await
        };
        let departure = Departure::new(to).with(departing);
        let (results, mut judge) = txns.calls.try_batch(departure, send, |_, _| None).await;
        let mut replies = results.into_iter().flatten().map(Reply::of_command);
        for part in parts {
            match judge.verdict(&part.entry, replies.next()) {
                Ok(result) if is_done(&result) => txns.end_cleanup(),
                verdict => drop(spawn(txns.clone().clean_up_alone(part, verdict.err()))),
            }
        }
    }
}

fn is_done(result: &CommandResult) -> bool {
    matches!(result, CommandResult::ResolveLock(Ok(resolved)) if !resolved.has_more)
}
