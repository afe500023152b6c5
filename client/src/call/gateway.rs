//! Calls at a gateway: the core of a store that works for a client with prefixes.
//!
//! Such a client gets neither `TxnKv` nor the pieces of watches. So one core runs its transactions
//! and watches, until that core fails and one of the next store takes over. Every client also
//! renews the holds of its snapshots there.

use super::{Calls, Retry};
use crate::Error;
use crate::routing::{Failure, Pause};
use pinion_capnp::{Client as Connection, ClientError, Refusal};
use pinion_runtime::{Instant, now, random_u64};
use pinion_types::{CoreId, StoreId};
use std::time::Duration;

/// How long an answer may take beyond the time that the store was given.
pub(crate) const GRACE: Duration = Duration::from_millis(500);
/// A `serverBusy` within this time comes from load or from the user's limit. The store stays.
const PROMPT_MAX: Duration = Duration::from_millis(750);

impl Calls {
    /// Makes a call at the hosting store, and again at others while nothing was done. `call` gets
    /// the time that the store has.
    pub(crate) async fn at_gateway<T>(
        &self,
        is_write: bool,
        retry: &mut Retry,
        call: impl AsyncFn(Connection, Duration) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        loop {
            let cursor = self.inner.common.gateway_cursor.get().unwrap_or_else(random_u64);
            self.inner.common.gateway_cursor.set(Some(cursor));
            let failure = match self.try_gateway(cursor, is_write, retry, &call).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            if let Failure::Again(why, Pause::Growing) | Failure::Final(Error::Undetermined(why)) =
                &failure
            {
                let store = self.router().store_list().round_robin(cursor).0;
                self.router().note_failover(store, why);
                self.inner.common.gateway_cursor.set(Some(cursor.wrapping_add(1)));
                self.router().learn_stores().await;
            }
            retry.after(failure).await?;
        }
    }

    async fn try_gateway<T>(
        &self,
        cursor: u64,
        is_write: bool,
        retry: &Retry,
        call: impl AsyncFn(Connection, Duration) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        let again = |error| Failure::Again(error, Pause::Growing);
        let (store, core) = self.router().store_list().round_robin(cursor);
        let connected = self.router().connect_to_core(store, |_| core).await;
        let (address, connection) = connected.map_err(again)?;
        // A store that hangs must not use up the time of a call that can go to another one.
        let until = if is_write { retry.deadline } else { retry.doubt_at(now()) };
        let time = until.since(now());
        if time.is_zero() {
            return Err(again(ClientError::TimedOut(retry.timeout)));
        }
        let answer = self.router().timer().until(until + GRACE, call(connection, time)).await;
        let answer = answer.unwrap_or_else(|| {
            self.router().doubt_connection(store, address);
            Err(ClientError::TimedOut(time))
        });
        let is_prompt = now().since(until - time) < PROMPT_MAX.min(time * 3 / 4);
        answer.inspect(|_| retry.answered()).map_err(|error| match error {
            error if is_write && error.may_be_committed() => {
                Failure::Final(Error::Undetermined(error))
            }
            ClientError::Denied(why) => Failure::Final(Error::Denied(why)),
            ClientError::Unimplemented(_) => Failure::Final(Error::Failed(error)),
            // A late `serverBusy` may mean that the store reaches no leader.
            ClientError::Refused(Refusal::ServerBusy { retry_after }) if is_prompt => {
                Failure::Again(error, self.pause_for_busy(retry_after, false))
            }
            ClientError::Refused(Refusal::RateLimited { retry_after }) => {
                Failure::Again(error, self.pause_for_busy(retry_after, true))
            }
            ClientError::Refused(refusal) if !may_pass(&refusal) => {
                Failure::Final(Error::Refused(refusal))
            }
            error => again(error),
        })
    }

    /// The core that serves as the gateway, once a call has chosen one.
    pub(crate) fn gateway_core(&self) -> Option<(StoreId, CoreId)> {
        Some(self.router().store_list().round_robin(self.inner.common.gateway_cursor.get()?))
    }
}

/// The timeout to tell a store, so that a user's limit refuses a call before the client gives it
/// up. It ends a little after the client's own deadline, which thus comes first in all other cases.
pub(crate) fn time_for_store(deadline: Instant) -> Duration {
    let left = deadline.since(now());
    left.saturating_add(left / 8).saturating_add(Duration::from_millis(1))
}

/// Whether a call to a gateway that has changed nothing may succeed at another store.
pub(crate) fn may_pass(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::ServerBusy { .. }
            | Refusal::RateLimited { .. }
            | Refusal::ShuttingDown
            | Refusal::NotLeader { .. }
            | Refusal::CutOff
            | Refusal::TimedOut
            | Refusal::Undetermined
    )
}
