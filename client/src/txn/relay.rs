//! Calls of `TxnKv` that a store makes for a caller who does not know where the regions are.

use super::{TxnClient, is_alive};
use crate::Error;
use crate::call::Retry;
use crate::routing::{Entry, Failure};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{InRegion, TxnCommand, TxnKv};
use pinion_capnp::{Client as Connection, ClientError, Context};
use pinion_runtime::{Instant, now};
use pinion_types::{LockInfo, Refusal, TxnRefusal};
use std::rc::Rc;
use std::time::Duration;

/// How long the leader waits for a lock before the client asks whether its transaction is alive.
const LOCK_WAIT_STEP: Duration = Duration::from_millis(100);

/// What a relayed call may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Relayed {
    /// It reads, and is sent again if no answer comes.
    Read,
    /// It writes, and is not sent again if its outcome is unknown.
    Write,
    /// It writes, and a lock that it meets is the caller's own.
    Rollback,
}

impl TxnClient {
    /// Sends a call to the leader of its first key, and removes the locks of transactions that have
    /// ended or expired.
    pub(crate) async fn relay<C: TxnCommand>(
        &self,
        call: &mut InRegion<C>,
        kind: Relayed,
        deadline: Instant,
    ) -> Result<C::Answer, Error>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
    {
        let locator =
            call.command.locator().ok_or_else(|| Refusal::invalid("the call has no key"))?;
        let mut retry = Retry::until(deadline.since(now()), deadline);
        let waits_until = now() + call.header.lock_wait;
        loop {
            let answer = match self.router().locate_by(&locator).await {
                Ok(entry) => {
                    // Without an epoch the leader refuses a range that leaves its region.
                    let context = Context { region: entry.region.id, ..Context::default() };
                    call.header.context = Some(Box::new(context));
                    call.header.timeout = Some(deadline.since(now()));
                    call.header.lock_wait = waits_until.since(now()).min(LOCK_WAIT_STEP);
                    let ask = async |connection: &Connection| {
                        connection.ask_txn(&*call).await.or_else(|it| if_final(&entry, it).map(Err))
                    };
                    self.calls.at_leader(&entry, kind != Relayed::Read, &retry, ask).await
                }
                Err(failure) => Err::<_, Failure>(failure),
            };
            match answer {
                // The lock that a rollback meets is the caller's own, and must not be resolved.
                Ok(Err(TxnRefusal::Locked(lock))) if kind != Relayed::Rollback => {
                    if !self.may_try_again(&lock, waits_until, &mut retry).await {
                        return Err(Error::Txn(TxnRefusal::Locked(lock)));
                    }
                }
                Ok(answer) => return answer.map_err(Error::from_txn),
                Err(failure) => retry.after(failure).await?,
            }
        }
    }

    /// Removes a dead lock, and pauses. Returns whether the call has time for another try.
    fn may_try_again<'a>(
        &'a self,
        lock: &'a LockInfo,
        waits_until: Instant,
        retry: &'a mut Retry,
    ) -> LocalBoxFuture<'a, bool> {
        Box::pin(async move {
            let fate =
                self.router().timer().until(retry.deadline, self.get_past(lock, None, retry));
            match fate.await {
                // A dead lock may still be there, so there is a pause after it too.
                Some(Ok(fate)) if !is_alive(fate) || now() < waits_until => {
                    self.wait_for(lock, retry).await.is_ok()
                }
                _ => false,
            }
        })
    }
}

/// A key outside of a region whose bounds the client knows is the caller's fault.
fn if_final(entry: &Rc<Entry>, error: ClientError) -> Result<TxnRefusal, ClientError> {
    match &error {
        ClientError::Refused(refusal @ Refusal::KeyNotInRegion { start, end, .. })
            if (start, end) == (&entry.region.start, &entry.region.end) =>
        {
            Ok(refusal.clone().into())
        }
        _ => Err(error),
    }
}
