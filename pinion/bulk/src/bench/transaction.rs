//! What the workloads are as transactions.

use super::achieved::Found;
use super::call::Mode;
use super::request::Request;
use bytes::Bytes;
use pinion_client::{
    At, Changes, Cluster, Error, Operation, Snapshot, Transaction, TxnOptions, TxnScan,
};
use pinion_runtime::Instant;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How long a snapshot is read.
pub(super) const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(1);
/// Bytes of a value that are a balance.
const BALANCE_BYTES: usize = 8;

/// One try of a transaction, which the client or a store runs.
pub(super) trait Attempt {
    async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;
    async fn get_both(&self, keys: [&[u8]; 2]) -> Result<[Option<Bytes>; 2], Error>;
    async fn batch_get(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error>;
    async fn lock(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error>;
    async fn scan(&self, scan: TxnScan) -> Result<Vec<(Vec<u8>, Bytes)>, Error>;
    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error>;
    fn delete(&self, key: &[u8]) -> Result<(), Error>;
    fn check(&self, key: &[u8]) -> Result<(), Error>;
    fn add(&self, key: &[u8], amount: i64) -> Result<(), Error>;
}

impl Attempt for Transaction {
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, Error>> {
        self.get(key)
    }

    async fn get_both(&self, keys: [&[u8]; 2]) -> Result<[Option<Bytes>; 2], Error> {
        futures_util::try_join!(self.get(keys[0]), self.get(keys[1])).map(Into::into)
    }

    async fn batch_get(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error> {
        self.batch_get(keys).await
    }

    async fn lock(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error> {
        self.lock(keys).await
    }

    async fn scan(&self, scan: TxnScan) -> Result<Vec<(Vec<u8>, Bytes)>, Error> {
        self.scan(scan).await
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.put(key, value)
    }

    fn delete(&self, key: &[u8]) -> Result<(), Error> {
        self.delete(key)
    }

    fn check(&self, key: &[u8]) -> Result<(), Error> {
        self.check(key)
    }

    fn add(&self, key: &[u8], amount: i64) -> Result<(), Error> {
        self.compute(key, Operation::add(amount))
    }
}

/// Does the requests of a transaction, and returns what they have read.
pub(super) async fn play(
    requests: &[Request],
    attempt: &impl Attempt,
    mode: &Mode,
) -> Result<Found, Error> {
    let mut found = Found::default();
    for request in requests {
        match request {
            Request::Read(key) => found.note_read(attempt.get(key).await?.as_deref()),
            Request::Scan(key, limit) => {
                let scan =
                    TxnScan { start: key.to_vec(), end: mode.scan_end.clone(), limit: *limit };
                found.note_scan(attempt.scan(scan).await?);
            }
            Request::Update(key, value) | Request::Insert(key, value) => {
                attempt.put(key, value.bytes())?;
            }
            Request::ReadModifyWrite(key, value) => {
                found.note_read(attempt.get(key).await?.as_deref());
                attempt.put(key, value.bytes())?;
            }
            Request::Delete(key) => attempt.delete(key)?,
            Request::Add(key) => attempt.add(key, 1)?,
            Request::Transfer(from, to) => {
                let [source, target] = attempt.get_both([from, to]).await?;
                found.note_read(source.as_deref().and(target.as_deref()));
                let (Some(source), Some(target)) = (source, target) else { continue };
                attempt.put(from, &with_balance(&source, |balance| balance.wrapping_sub(1)))?;
                attempt.put(to, &with_balance(&target, |balance| balance.wrapping_add(1)))?;
            }
            // The box keeps this future out of those of the other workloads.
            Request::Scripted(drawn) => found.add(Box::pin(drawn.play(attempt)).await?),
            Request::Timestamp => unreachable!("it is no step of a transaction"),
        }
    }
    Ok(found)
}

/// Whether the flag or the script makes the transaction of these requests serializable.
pub(super) fn is_serializable(requests: &[Request], mode: &Mode) -> bool {
    mode.is_serializable || matches!(requests, [Request::Scripted(drawn)] if drawn.is_serializable)
}

/// The value with another balance. The sum of all balances stays, though they may wrap around.
fn with_balance(value: &[u8], change: impl FnOnce(u64) -> u64) -> Vec<u8> {
    let mut value = value.to_vec();
    if let Some(balance) = value.first_chunk_mut::<BALANCE_BYTES>() {
        *balance = change(u64::from_le_bytes(*balance)).to_le_bytes();
    }
    value
}

/// What requests write, to be done without a transaction.
pub(super) fn changes(requests: impl Iterator<Item = Request>) -> Changes {
    requests.fold(Changes::default(), |changes, request| match request {
        Request::Update(key, value) | Request::Insert(key, value) => {
            changes.put(&key, value.bytes())
        }
        Request::Delete(key) => changes.delete(&key),
        Request::Add(key) => changes.compute(&key, Operation::add(1)),
        _ => unreachable!("what reads is refused before"),
    })
}

/// Reads keys from a snapshot, which is made anew when it is old.
pub(super) async fn get(
    client: &Cluster,
    snapshot: &RefCell<Option<(Instant, Rc<Snapshot>)>>,
    keys: &[Vec<u8>],
    now: Instant,
) -> Result<Found, Error> {
    let known = snapshot.borrow().clone();
    let present = match known {
        Some((made, present)) if now.since(made) < SNAPSHOT_AGE_MAX => present,
        _ => {
            let fresh = Rc::new(client.snapshot(At::Now).await?);
            snapshot.replace(Some((now, fresh.clone())));
            fresh
        }
    };
    let mut found = Found::default();
    match keys {
        [only] => found.note_read(present.get(only).await?.as_deref()),
        _ => present.batch_get(keys).await?.iter().for_each(|it| found.note_read(it.as_deref())),
    }
    Ok(found)
}

/// Runs steps as one transaction, again while others are in its way.
pub(super) async fn run(
    client: &Cluster,
    steps: &[Request],
    mode: &Mode,
    tries: &Cell<u64>,
) -> Result<Found, Error> {
    let work = async |transaction: &Transaction| {
        tries.update(|tries| tries + 1);
        transaction.set_serializable(is_serializable(steps, mode));
        play(steps, transaction, mode).await
    };
    client.transact(options(mode.timeout), work).await
}

/// The options of a transaction whose tries together may take `timeout`.
pub(super) fn options(timeout: Duration) -> TxnOptions {
    TxnOptions { timeout, ..TxnOptions::default() }
}
