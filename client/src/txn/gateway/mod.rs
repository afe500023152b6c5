//! Reads and transactions that a store runs, for a client with prefixes and for a thin one.

mod server_txn;
mod steps;
mod thin_client;

pub(super) use server_txn::{LockStep, ServerTxn};
pub use thin_client::{ThinClient, ThinTransaction};

use super::TxnClient;
use crate::call::Retry;
use crate::{Error, Timestamp};
use pinion_capnp::txn::server_txn::{Reply, Single, Source};
use pinion_capnp::txn::{Found, TxnPage};
use pinion_capnp::{Client as Connection, ClientError, Refusal};
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::lease::LeaseAction;
use server_txn::flatten;

/// Keys of one read at most: a store takes no more.
const KEYS_AT_ONCE: usize = 256;

impl TxnClient {
    #[compiled_once(?Send)]
    pub(crate) async fn single(&self, call: Single, retry: &mut Retry) -> Result<Reply, Error> {
        let is_write = match &call {
            Single::Get(..)
            | Single::Scan(..)
            | Single::Outcome(..)
            | Single::LockQueue(_)
            | Single::Hold(_)
            | Single::LeasedKeys(_) => false,
            Single::Lease(call) => matches!(call.action, LeaseAction::Revoke(_)),
            _ => true,
        };
        let ask = async |connection: Connection, time| {
            let host = connection.with_timeout(time).host().await;
            // The call itself is not sent yet.
            let host = host.map_err(|error| match error {
                ClientError::Denied(_)
                | ClientError::Unimplemented(_)
                | ClientError::RightsChanged => error,
                other => ClientError::Overloaded(other.to_string()),
            })?;
            flatten(host.call(call.clone()).await)
        };
        self.calls.at_gateway(is_write, retry, ask).await?.map_err(Error::from_gateway)
    }

    /// Reads keys at a timestamp, or at a new one if that is 0. Returns the timestamp too.
    pub(super) async fn gateway_get(
        &self,
        keys: &[Key],
        at: Timestamp,
        retry: &mut Retry,
    ) -> Result<(Vec<Found>, Timestamp), Error> {
        let get = async |keys: &[Key]| {
            self.single(Single::Get(keys.to_vec(), at, Source::default()), retry).await.map(found)
        };
        in_parts(keys, get).await
    }
}

/// Reads keys by as many calls as they need, and by one if there are none.
async fn in_parts(
    mut keys: &[Key],
    mut read: impl AsyncFnMut(&[Key]) -> Result<(Vec<Found>, Timestamp), Error>,
) -> Result<(Vec<Found>, Timestamp), Error> {
    let (mut all, mut at_once) = (Vec::with_capacity(keys.len()), KEYS_AT_ONCE);
    loop {
        let (part, rest) = keys.split_at(keys.len().min(at_once));
        match read(part).await {
            Err(Error::Refused(Refusal::TooLarge { .. })) if part.len() > 1 => {
                at_once = part.len().div_ceil(4);
            }
            Ok((found, _)) if found.len() != part.len() => {
                let wrong = format!("{} results for {} keys", found.len(), part.len());
                return Err(Error::Failed(ClientError::Protocol(wrong)));
            }
            read => {
                let (found, read_ts) = read?;
                all.extend(found);
                if rest.is_empty() {
                    return Ok((all, read_ts));
                }
                keys = rest;
            }
        }
    }
}

pub(crate) fn found(reply: Reply) -> (Vec<Found>, Timestamp) {
    let Reply::Found(found, read_ts) = reply else {
        unreachable!("an answer is read by its method")
    };
    (found, read_ts)
}

pub(crate) fn page(reply: Reply) -> TxnPage {
    let Reply::Page(page, _) = reply else { unreachable!("an answer is read by its method") };
    page
}

pub(super) fn committed(reply: Reply) -> Timestamp {
    match reply {
        Reply::Committed(commit_ts) => commit_ts,
        other => unreachable!("an answer is read by its method, and not as {other:?}"),
    }
}
