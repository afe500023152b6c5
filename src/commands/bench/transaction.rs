//! What the workloads are as transactions.

use super::workload::{Action, Generator, Value, key};
use pinion_client::{
    At, Changes, Cluster, Error, Operation, Snapshot, Transaction, TxnOptions, TxnScan,
};
use pinion_runtime::Instant;
use std::time::Duration;

/// How long a snapshot is read.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(1);
/// Bytes of a value that are a balance.
const BALANCE_BYTES: usize = 8;

/// One step of a transaction, with the numbers of its records.
#[derive(Clone)]
pub(super) enum Step {
    Read(u64),
    /// So many pairs from a record on.
    Scan(u64, usize),
    Write(u64, Value),
    /// Moves one unit between the balances with which two values begin.
    Transfer(u64, u64),
    Add(u64),
}

/// How the transactions of a run are done.
#[derive(Clone, Copy)]
pub(super) struct Mode {
    /// How long all tries of one may take.
    pub(super) timeout: Duration,
    pub(super) is_serializable: bool,
}

impl Step {
    /// The steps of an operation.
    pub(super) fn of(
        action: Action,
        generator: &mut Generator,
    ) -> impl Iterator<Item = Self> + use<> {
        let mut write = |record| Self::Write(record, generator.kept_value());
        let (first, second) = match action {
            Action::Read(record) => (Self::Read(record), None),
            Action::Scan(record, limit) => (Self::Scan(record, limit), None),
            Action::Update(record) | Action::Insert(record) => (write(record), None),
            Action::ReadModifyWrite(record) => (Self::Read(record), Some(write(record))),
            Action::Transfer(from, to) => (Self::Transfer(from, to), None),
            Action::Add(record) => (Self::Add(record), None),
            Action::Timestamp => unreachable!("it is no step of a transaction"),
        };
        std::iter::once(first).chain(second)
    }

    async fn play(&self, transaction: &Transaction) -> Result<bool, Error> {
        match self {
            Self::Read(record) => return Ok(transaction.get(&key(*record)).await?.is_some()),
            Self::Scan(record, limit) => {
                let (start, limit) = (key(*record).to_vec(), *limit);
                transaction
                    .scan(TxnScan { start, end: super::records::KEYS.1.to_vec(), limit })
                    .await?;
            }
            Self::Write(record, value) => transaction.put(&key(*record), value.bytes())?,
            Self::Add(record) => transaction.compute(&key(*record), Operation::add(1))?,
            Self::Transfer(from, to) => {
                let (from, to) = (&key(*from), &key(*to));
                let (source, target) =
                    futures_util::try_join!(transaction.get(from), transaction.get(to))?;
                let (Some(source), Some(target)) = (source, target) else { return Ok(false) };
                transaction.put(from, &with_balance(&source, |balance| balance.wrapping_sub(1)))?;
                transaction.put(to, &with_balance(&target, |balance| balance.wrapping_add(1)))?;
            }
        }
        Ok(true)
    }
}

/// The value with another balance. The sum of all balances stays, though they may wrap around.
pub(super) fn with_balance(value: &[u8], change: impl FnOnce(u64) -> u64) -> Vec<u8> {
    let mut value = value.to_vec();
    if let Some(place) = value.first_chunk_mut::<BALANCE_BYTES>() {
        *place = change(u64::from_le_bytes(*place)).to_le_bytes();
    }
    value
}

/// What steps write, to be done without a transaction.
pub(super) fn changes(steps: impl Iterator<Item = Step>) -> Changes {
    steps.fold(Changes::default(), |changes, step| match step {
        Step::Write(record, value) => changes.put(&key(record), value.bytes()),
        Step::Add(record) => changes.compute(&key(record), Operation::add(1)),
        _ => unreachable!("what reads is refused before"),
    })
}

/// Reads keys from a snapshot, which is made anew when it is old. How many keys were not there.
pub(super) async fn get(
    client: &Cluster,
    snapshot: &mut Option<(Instant, Snapshot)>,
    keys: &[Vec<u8>],
    now: Instant,
) -> Result<u64, Error> {
    let present = match snapshot {
        Some((made, present)) if now.since(*made) < SNAPSHOT_AGE_MAX => present,
        _ => &mut snapshot.insert((now, client.snapshot(At::Now).await?)).1,
    };
    if let [only] = keys {
        return Ok(present.get(only).await?.is_none().into());
    }
    Ok(present.batch_get(keys).await?.iter().filter(|value| value.is_none()).count() as u64)
}

/// Runs steps as one transaction, again while others are in its way. How many keys were not there.
pub(super) async fn run(client: &Cluster, steps: &[Step], mode: Mode) -> Result<u64, Error> {
    let work = async |transaction: &Transaction| {
        transaction.set_serializable(mode.is_serializable);
        let mut not_found = 0;
        for step in steps {
            not_found += u64::from(!step.play(transaction).await?);
        }
        Ok(not_found)
    };
    client.transact(options(mode.timeout), work).await
}

/// The options of a transaction whose tries together may take `timeout`.
pub(super) fn options(timeout: Duration) -> TxnOptions {
    TxnOptions { timeout, ..TxnOptions::default() }
}
