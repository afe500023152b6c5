//! Decides whether a watch reads the leaders itself, or leaves that to a gateway.

use super::WatchClient;
use crate::Error;
use crate::call::Retry;
use pinion_capnp::Client as Connection;
use pinion_capnp::watch::{Next, Position, Stop, WatchBatch, WatchFrom, WatchRange};
use pinion_runtime::{compiled_once, now};
use std::time::Duration;

impl WatchClient {
    /// Whether a store reads a watch that begins now. A client with prefixes gets no pieces.
    pub(super) fn watches_at_gateway(&self) -> bool {
        self.router().is_confined()
    }
}

/// Lets a store read the next changes.
#[compiled_once(?Send)]
pub(super) async fn read_at_gateway(
    watches: &WatchClient,
    range: &WatchRange,
    from: WatchFrom,
    wait: Duration,
) -> Result<(Position, WatchBatch), Error> {
    let timeout = watches.calls().timeout();
    let mut retry = Retry::until(timeout, now() + wait + timeout);
    retry.expect_wait();
    let ask = async |connection: Connection, time: Duration| {
        let mut next = Next::new(range.clone(), from.clone());
        (next.wait, next.timeout) = (wait, Some(time.saturating_sub(wait)));
        next.is_for_backup = watches.txns.is_for_backup();
        connection.ask_watch(&next).await
    };
    match watches.calls().at_gateway(false, &mut retry, ask).await? {
        Ok(batch) => Ok((Position::decode(&batch.position)?, batch)),
        Err(Stop::Lost) => Err(Error::WatchLost),
        Err(Stop::Refused(refusal)) => Err(Error::from_txn(refusal)),
    }
}
