//! Getting timestamps from the oracle, which may be on another store.
//!
//! A core has one question under way for all who wait on it. Whoever begins to wait after it was
//! sent waits for the next one: an earlier answer could be older than what the caller has seen.

use crate::cluster::system_region::ClusterCall;
use crate::core::Shard;
use pinion_capnp::txn::{GetTimestamps, TIMESTAMPS_MAX};
use pinion_runtime::Instant;
use pinion_runtime::mailbox::oneshot;
use pinion_types::{Issued, Refusal, Timestamp, TxnRefusal};
use std::time::Duration;

/// How far ahead of the expected time a caller's timestamp may be.
const FUTURE_MAX: Duration = Duration::from_secs(1);

impl Shard {
    /// A timestamp that is issued after this call.
    pub(crate) async fn timestamp(&self) -> Result<Issued, Refusal> {
        let (sender, issued) = oneshot::channel();
        self.0.timestamps.waiting.borrow_mut().push(sender);
        if !self.0.timestamps.is_asking.replace(true) {
            pinion_runtime::spawn(self.clone().ask_for_all());
        }
        issued.await.unwrap_or(Err(Refusal::ShuttingDown))
    }

    /// Asks until nobody waits any more.
    async fn ask_for_all(self) {
        loop {
            let mut waiting = std::mem::take(&mut *self.0.timestamps.waiting.borrow_mut());
            if waiting.is_empty() {
                self.0.timestamps.is_asking.set(false);
                return;
            }
            let rest = waiting.split_off(waiting.len().min(TIMESTAMPS_MAX as usize));
            self.0.timestamps.waiting.borrow_mut().extend(rest);
            let count = u32::try_from(waiting.len()).expect("the count is bounded");
            let issued = self.timestamps(GetTimestamps { count }).await;
            if let Ok(issued) = &issued {
                let last = Timestamp(issued.first.0 + u64::from(count) - 1);
                self.0.timestamps.latest.set(Some((last, pinion_runtime::now())));
            }
            for (place, waiting) in (0..).zip(waiting) {
                let own = issued
                    .clone()
                    .map(|issued| Issued { first: Timestamp(issued.first.0 + place), ..issued });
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
        self.0.timestamps.latest.get().is_some_and(|(latest, at)| {
            let ahead = now.since(at) + FUTURE_MAX;
            ts <= latest.plus_ms(u64::try_from(ahead.as_millis()).unwrap_or(u64::MAX))
        })
    }

    /// Consecutive timestamps that are issued after this call.
    pub(crate) async fn timestamps(&self, call: GetTimestamps) -> Result<Issued, Refusal> {
        self.ask_system_region(ClusterCall::Timestamps(call)).await?.timestamps()
    }
}
