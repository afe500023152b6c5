//! The transactions that begin in one turn share one request to the oracle, which leaves after
//! them.

use crate::Error;
use crate::call::{Batch, Destination, Kind};
use crate::txn::TxnClient;
use pinion_capnp::client::scope::TrafficClass;
use pinion_capnp::txn::TIMESTAMPS_MAX;
use pinion_runtime::{Instant, now};
use pinion_types::{CoreId, StoreId, Timestamp};
use std::pin::pin;

/// The question finds the oracle by itself.
const ORACLE: Destination = Destination {
    store: StoreId(0),
    core: CoreId(0),
    traffic_class: TrafficClass::Shared,
    kind: Kind::Timestamps,
};

/// Takes a timestamp, or `None` after the deadline.
type End = Box<dyn FnOnce(Option<Result<Timestamp, Error>>)>;

struct Beginnings(Vec<(Instant, End)>);

impl TxnClient {
    /// Calls `end` with a timestamp that is issued after this call, or with `None` at the deadline.
    pub(crate) fn timestamp_in_batch(
        &self,
        deadline: Instant,
        end: impl FnOnce(Option<Result<Timestamp, Error>>) + 'static,
    ) {
        let takes = |batch: &Beginnings| batch.0.len() < TIMESTAMPS_MAX as usize;
        let batch = self.calls.open_batch(self, ORACLE, takes, || Some(Beginnings(Vec::new())));
        let mut batch = batch.expect("the oracle skips nothing, so its batches never pause");
        batch.0.push((deadline, Box::new(end)));
    }
}

impl Batch for Beginnings {
    type Owner = TxnClient;

    async fn send(self, txns: &TxnClient, _: Destination) {
        let mut parts = self.0;
        let count = u32::try_from(parts.len()).expect("a question has few timestamps");
        let latest = parts.iter().map(|part| part.0).fold(now(), Instant::max);
        let mut asking = pin!(txns.first_of(count, latest));
        let first = loop {
            let time = now();
            parts.extract_if(.., |part| part.0 <= time).for_each(|(_, end)| end(None));
            let Some(due) = parts.iter().map(|part| part.0).min() else { return };
            if let Some(first) = txns.router().timer().until(due, asking.as_mut()).await {
                break first;
            }
        };
        for (index, (_, end)) in (0..).zip(parts) {
            end(Some(first.clone().map(|first| Timestamp(first.0 + index))));
        }
    }
}
