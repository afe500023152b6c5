//! Getting timestamps from the oracle, which may be on another store.
//!
//! A core has one question under way for all who wait on it. Whoever begins to wait after it was
//! sent waits for the next one: an earlier answer could be older than what the caller has seen.

use crate::cluster::ClusterState;
use crate::cluster::system_region::ClusterCall;
use pinion_capnp::txn::{GetTimestamps, TIMESTAMPS_MAX};
use pinion_runtime::Instant;
use pinion_runtime::mailbox::oneshot;
use pinion_scheduler::spans::Spans;
use pinion_types::{Issued, Refusal, Timestamp, TxnRefusal};
use std::cell::{Cell, Ref, RefCell};
use std::time::Duration;

/// How far ahead of the expected time a caller's timestamp may be.
const FUTURE_MAX: Duration = Duration::from_secs(1);

/// Who waits for a timestamp on this core.
#[derive(Default)]
pub(super) struct TimestampQueue {
    waiting: RefCell<Vec<oneshot::Sender<Result<Issued, Refusal>>>>,
    /// Whether a question is under way.
    is_asking: Cell<bool>,
    /// The latest timestamp that the core was given, and when.
    latest: Cell<Option<(Timestamp, Instant)>>,
    /// The cluster's spans of time, as the core has last read them.
    spans: RefCell<Spans>,
}

impl ClusterState {
    /// A timestamp that is issued after this call.
    pub(crate) async fn timestamp(&self) -> Result<Issued, Refusal> {
        self.request_timestamp().await.unwrap_or(Err(Refusal::ShuttingDown))
    }

    fn request_timestamp(&self) -> oneshot::Receiver<Result<Issued, Refusal>> {
        let (sender, issued) = oneshot::channel();
        self.timestamps.waiting.borrow_mut().push(sender);
        if !self.timestamps.is_asking.replace(true) {
            pinion_runtime::spawn(self.clone().ask_for_all());
        }
        issued
    }

    /// Gets a timestamp in the background, unless a question is under way.
    pub(crate) fn refresh_timestamp(&self) {
        if !self.timestamps.is_asking.get() {
            drop(self.request_timestamp());
        }
    }

    /// Asks until nobody waits any more.
    async fn ask_for_all(self) {
        loop {
            let mut waiting = std::mem::take(&mut *self.timestamps.waiting.borrow_mut());
            if waiting.is_empty() {
                self.timestamps.is_asking.set(false);
                return;
            }
            let rest = waiting.split_off(waiting.len().min(TIMESTAMPS_MAX as usize));
            self.timestamps.waiting.borrow_mut().extend(rest);
            let count = u32::try_from(waiting.len()).expect("the count is bounded");
            let issued = self.timestamps(GetTimestamps { count }).await;
            if let Ok(issued) = &issued {
                let last = Timestamp(issued.first.0 + u64::from(count) - 1);
                self.timestamps.latest.set(Some((last, pinion_runtime::now())));
            }
            for (offset, waiting) in (0..).zip(waiting) {
                let own = issued
                    .clone()
                    .map(|issued| Issued { first: Timestamp(issued.first.0 + offset), ..issued });
                // The caller may have gone; ignore the error.
                let _ = waiting.send(own);
            }
        }
    }

    /// Refuses a caller's timestamp that cannot be issued yet. One of the next second is believed:
    /// the core would have to ask the oracle each time.
    pub(crate) async fn check_issued(&self, ts: Timestamp) -> Result<(), TxnRefusal> {
        if self.is_expected(ts, pinion_runtime::now()) {
            return Ok(());
        }
        let latest = self.timestamp().await?.first;
        match self.is_expected(ts, pinion_runtime::now()) {
            true => Ok(()),
            false => Err(TxnRefusal::FromFuture(latest)),
        }
    }

    /// Whether a timestamp may be issued by `now`, judged by the last one that the core has got.
    pub(crate) fn is_expected(&self, ts: Timestamp, now: Instant) -> bool {
        self.timestamps.latest.get().is_some_and(|(latest, at)| {
            let ahead = now.since(at) + FUTURE_MAX;
            ts <= latest.plus_ms(u64::try_from(ahead.as_millis()).unwrap_or(u64::MAX))
        })
    }

    /// The latest timestamp that the core was given, and when.
    pub(crate) fn latest_timestamp(&self) -> Option<(Timestamp, Instant)> {
        self.timestamps.latest.get()
    }

    /// The cluster's spans of time, as the core has last read them.
    pub(crate) fn spans(&self) -> Ref<'_, Spans> {
        self.timestamps.spans.borrow()
    }

    /// Keeps the spans that the oracle has sent, unless a later answer has overtaken them.
    pub(crate) fn learn_spans(&self, read: Spans) {
        let mut spans = self.timestamps.spans.borrow_mut();
        if read.cluster != spans.cluster || read.end_ms() >= spans.end_ms() {
            *spans = read;
        }
    }

    /// Consecutive timestamps that are issued after this call.
    pub(crate) async fn timestamps(&self, call: GetTimestamps) -> Result<Issued, Refusal> {
        let cluster = self.core.cluster_id();
        let further = u64::from(call.count.saturating_sub(1));
        let issued = self.ask_system_region(ClusterCall::Timestamps(call)).await?.timestamps()?;
        self.reads.learn_issued(cluster, Timestamp(issued.first.0.saturating_add(further)));
        Ok(issued)
    }
}
