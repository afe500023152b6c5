//! Chooses the store for a question that any store can answer. A client that runs in a store asks
//! that one.

use super::AdminClient;
use pinion_capnp::admin::{AskTime, AskUsage};
use pinion_capnp::{Client as Connection, ClientError};
use pinion_runtime::Instant;
use pinion_types::{StoreId, TimeBounds};

impl AdminClient<'_> {
    /// A store that is cut off, or has just been paused, may doubt a time that the others know.
    pub(super) async fn try_time(&self, deadline: Instant) -> Result<TimeBounds, ClientError> {
        let ask = async |connection: &Connection| connection.ask(&AskTime).await;
        if let Some(store) = self.router.own_store() {
            let connection = self.router.store_connection(store).await?;
            let answer = self.router.timer().until(deadline, ask(&connection)).await;
            return answer.unwrap_or(Err(ClientError::TimedOut(self.calls.timeout())));
        }
        let answers = self.router.ask_around(ask, |time| time.is_certain()).await?;
        let times = answers.into_iter().map(|(_, time)| time);
        let surest = times.min_by_key(|time| time.latest.since(time.earliest));
        surest.ok_or(ClientError::TimedOut(self.calls.timeout()))
    }

    /// The store that estimates sizes. An estimate may take seconds, so an empty call first finds a
    /// store that runs and knows the method.
    pub(super) async fn store_for_usage(&self) -> Result<StoreId, ClientError> {
        let probe = async |connection: &Connection| connection.ask(&AskUsage::default()).await;
        match self.router.own_store() {
            Some(store) => Ok(store),
            None => Ok(self.router.ask_around(probe, |_| true).await?.remove(0).0),
        }
    }
}
