//! What the workloads are as transactions.

use super::achieved::Found;
use super::call::Mode;
use super::request::Request;
use pinion_client::{
    At, Changes, Cluster, Error, Operation, Snapshot, Transaction, TxnOptions, TxnScan,
};
use pinion_runtime::Instant;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How long a snapshot is read.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(1);
/// Bytes of a value that are a balance.
const BALANCE_BYTES: usize = 8;

/// Does one request, and notes what it has read.
async fn play(
    request: &Request,
    transaction: &Transaction,
    mode: &Mode,
    found: &mut Found,
) -> Result<(), Error> {
    match request {
        Request::Read(key) => found.note_read(transaction.get(key).await?.as_deref()),
        Request::Scan(key, limit) => {
            found.note_scan(transaction.scan(scan(key, *limit, mode)).await?);
        }
        Request::Update(key, value) | Request::Insert(key, value) => {
            transaction.put(key, value.bytes())?;
        }
        Request::ReadModifyWrite(key, value) => {
            found.note_read(transaction.get(key).await?.as_deref());
            transaction.put(key, value.bytes())?;
        }
        Request::Delete(key) => transaction.delete(key)?,
        Request::Add(key) => transaction.compute(key, Operation::add(1))?,
        Request::Transfer(from, to) => {
            let (source, target) =
                futures_util::try_join!(transaction.get(from), transaction.get(to))?;
            found.note_read(source.as_deref().and(target.as_deref()));
            let (Some(source), Some(target)) = (source, target) else { return Ok(()) };
            transaction.put(from, &with_balance(&source, |balance| balance.wrapping_sub(1)))?;
            transaction.put(to, &with_balance(&target, |balance| balance.wrapping_add(1)))?;
        }
        Request::Timestamp => unreachable!("it is no step of a transaction"),
    }
    Ok(())
}

/// A scan that stays within the keys of the run.
pub(super) fn scan(start: &[u8], limit: usize, mode: &Mode) -> TxnScan {
    TxnScan { start: start.to_vec(), end: mode.scan_end.clone(), limit }
}

/// The value with another balance. The sum of all balances stays, though they may wrap around.
pub(super) fn with_balance(value: &[u8], change: impl FnOnce(u64) -> u64) -> Vec<u8> {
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
        transaction.set_serializable(mode.is_serializable);
        let mut found = Found::default();
        for step in steps {
            play(step, transaction, mode, &mut found).await?;
        }
        Ok(found)
    };
    client.transact(options(mode.timeout), work).await
}

/// The options of a transaction whose tries together may take `timeout`.
pub(super) fn options(timeout: Duration) -> TxnOptions {
    TxnOptions { timeout, ..TxnOptions::default() }
}
