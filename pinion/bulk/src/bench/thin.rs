//! `--through-store`: the calls of a client that knows no regions.

use super::achieved::Found;
use super::transaction::{Attempt, SNAPSHOT_AGE_MAX};
use crate::options::bench::BenchOptions;
use anyhow::anyhow;
use bytes::Bytes;
use pinion_client::{
    Error, ErrorKind, Operation, RawCall, RawReply, Refusal, ThinClient, ThinTransaction,
    Timestamp, TxnScan,
};
use pinion_console::connection::resolve;
use pinion_runtime::{Instant, now, sleep};
use std::cell::Cell;
use std::time::Duration;

/// Keys that a store reads or locks in one call at most.
const KEYS_IN_CALL_MAX: usize = 256;
/// The pause before a raw call of the load or the cleanup is repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(20);

/// A connection to the first store of `--connect`, if the run is to go through it.
pub(super) async fn connect(arguments: &BenchOptions) -> anyhow::Result<Option<ThinClient>> {
    if !arguments.through_store {
        return Ok(None);
    }
    let first = arguments.connect.iter().flat_map(|all| all.split(',')).next().unwrap_or_default();
    let credentials =
        arguments.identity.credentials()?.with_low_priority(arguments.priority.is_low);
    let mut failure = anyhow!("`{first}` has no address");
    for address in resolve(first.trim(), arguments.call_timeout()).await? {
        match ThinClient::connect_with(address, arguments.call_timeout(), &credentials).await {
            Ok(client) => return Ok(Some(client)),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

/// Lets the store run `work` as one transaction, again while others are in its way.
pub(super) async fn transact<T>(
    client: &ThinClient,
    timeout: Duration,
    is_serializable: bool,
    work: impl AsyncFn(&ThinTransaction<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let deadline = now() + timeout;
    let begin = |timeout: Duration| {
        client.begin_with(|options| {
            options.is_serializable = is_serializable;
            options.timeout = Some(timeout);
        })
    };
    let mut transaction = begin(timeout)?;
    loop {
        let outcome = match work(&transaction).await {
            Ok(value) => transaction.try_commit().await.map(|_| value),
            failed => failed,
        };
        match outcome {
            outcome if now() >= deadline => return outcome,
            outcome @ Err(Error::LockWait(_)) => return outcome,
            Err(error) if error.is_retryable() => transaction.restart(),
            Err(Error::Refused(
                Refusal::ServerBusy { retry_after } | Refusal::RateLimited { retry_after },
            )) if now() + retry_after < deadline => {
                let left = deadline.since(now() + retry_after);
                sleep(retry_after).await;
                transaction = begin(left)?;
            }
            outcome => return outcome,
        }
    }
}

/// Makes a raw call that may be repeated, again while the cluster is busy or its outcome unknown.
/// All writes of a batch have succeeded if it returns a reply.
pub(super) async fn insist(
    client: &ThinClient,
    call: RawCall,
    timeout: Duration,
) -> Result<RawReply, Error> {
    let deadline = now() + timeout;
    loop {
        let reply = client.call(call.clone()).await.and_then(|reply| match &reply {
            RawReply::Results(results) => Error::check_writes(results).map(|()| reply),
            _ => Ok(reply),
        });
        let may_pass = |error: &Error| {
            matches!(error, Error::Refused(_)) && error.kind() == ErrorKind::Unavailable
                || error.is_undetermined()
        };
        if !reply.as_ref().is_err_and(may_pass) || now() + REPEAT_AFTER >= deadline {
            return reply;
        }
        sleep(REPEAT_AFTER).await;
    }
}

/// Reads keys from a snapshot, which is made anew when it is old.
pub(super) async fn get(
    client: &ThinClient,
    snapshot: &Cell<Option<(Instant, Timestamp)>>,
    keys: &[Vec<u8>],
    now: Instant,
) -> Result<Found, Error> {
    let fresh = snapshot.get().filter(|(made, _)| now.since(*made) < SNAPSHOT_AGE_MAX);
    let mut at = fresh.map(|(_, read_ts)| read_ts);
    let mut found = Found::default();
    for part in keys.chunks(KEYS_IN_CALL_MAX) {
        let (values, read_ts) = client.read(part, at).await?;
        if at.replace(read_ts).is_none() {
            snapshot.set(Some((now, read_ts)));
        }
        for value in values {
            found.note_read(value.as_deref());
        }
    }
    Ok(found)
}

impl Attempt for ThinTransaction<'_> {
    async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.get([key]).await.map(|[value]| value)
    }

    async fn get_both(&self, keys: [&[u8]; 2]) -> Result<[Option<Bytes>; 2], Error> {
        self.get(keys).await
    }

    async fn batch_get(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error> {
        let mut values = Vec::with_capacity(keys.len());
        for part in keys.chunks(KEYS_IN_CALL_MAX) {
            values.extend(self.batch_get(part).await?);
        }
        Ok(values)
    }

    async fn lock(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error> {
        let mut values = Vec::with_capacity(keys.len());
        for part in keys.chunks(KEYS_IN_CALL_MAX) {
            values.extend(self.lock(part).await?);
        }
        Ok(values)
    }

    async fn scan(&self, scan: TxnScan) -> Result<Vec<(Vec<u8>, Bytes)>, Error> {
        self.scan(scan).await
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.put(key, value);
        Ok(())
    }

    fn delete(&self, key: &[u8]) -> Result<(), Error> {
        self.delete(key);
        Ok(())
    }

    fn check(&self, key: &[u8]) -> Result<(), Error> {
        self.check(key);
        Ok(())
    }

    fn add(&self, key: &[u8], amount: i64) -> Result<(), Error> {
        self.compute(key, Operation::add(amount));
        Ok(())
    }
}
