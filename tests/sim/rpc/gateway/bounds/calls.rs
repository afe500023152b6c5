//! Each kind of call that a store forwards, with the check of its answer.

use super::{BoundsBed, Connection, FAMILY, HEALTHY, Regions};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::ClientError;
use pinion_capnp::txn::server_txn::{Begin, Reply, ServerTxnResult, Single, Source, Step};
use pinion_capnp::txn::{Found, GetKeys, Header, InRegion, ScanKeys};
use pinion_capnp::watch::{EventKind, Next};
use pinion_client::{OperationResult, Operations, Results, Scan, Timestamp, WatchFrom, WatchRange};
use pinion_txn::Key;
use std::fmt::Debug;
use std::time::Duration;

pub(super) const LARGE_BYTES: usize = 256 << 10;
const SMALL_BYTES: usize = 100;
/// Longer than any test waits.
const TRANSACTION_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadKind {
    Get,
    BatchGet,
    BatchGetOfTwoRegions,
    /// A batch with a get, and with the put of a new key in the same region.
    MixedBatch,
    Scan,
    FailedSwap,
    TxnKvGet,
    TxnGet,
    TxnScan,
    GetInTransaction,
    ScanInTransaction,
    WatchNext,
    Put,
}

impl ReadKind {
    pub(super) const ALL: [Self; 13] = [
        Self::Get,
        Self::BatchGet,
        Self::BatchGetOfTwoRegions,
        Self::MixedBatch,
        Self::Scan,
        Self::FailedSwap,
        Self::TxnKvGet,
        Self::TxnGet,
        Self::TxnScan,
        Self::GetInTransaction,
        Self::ScanInTransaction,
        Self::WatchNext,
        Self::Put,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    Small,
    Large,
}

impl Size {
    pub(super) fn value_of(self, key: &[u8]) -> Vec<u8> {
        let bytes = if self == Self::Large { LARGE_BYTES } else { SMALL_BYTES };
        key.repeat(bytes / key.len())
    }
}

/// The values that a call is about.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) regions: Regions,
    pub(super) size: Size,
}

impl Target {
    pub(super) const SMALL: Self = Self { regions: HEALTHY, size: Size::Small };
    pub(super) const LARGE: Self = Self { regions: HEALTHY, size: Size::Large };

    /// The keys of the values, in the two regions that are read.
    pub(super) fn keys(self) -> [Vec<u8>; 2] {
        [self.regions.read, self.regions.also_read].map(|letter| vec![letter, self.size as u8])
    }
}

/// The key that the mixed batch with this number writes.
pub(super) fn batch_key(regions: Regions, number: u32) -> Vec<u8> {
    [&[regions.read, b'w'][..], &number.to_be_bytes()].concat()
}

/// Why a call has brought no values.
pub(super) type Failure = String;

fn failure(error: impl Debug) -> Failure {
    format!("{error:?}")
}

impl BoundsBed<'_> {
    /// Makes a call, and fails if it is refused.
    ///
    /// # Panics
    /// If the answer has other values than those of the target.
    pub(super) fn call<'a>(
        &'a self,
        connection: &'a Connection,
        kind: ReadKind,
        target: Target,
    ) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let values = self.values(connection, kind, target).await?;
            let count = match kind {
                ReadKind::Put => 0,
                ReadKind::BatchGetOfTwoRegions => 2,
                _ => 1,
            };
            let expected = target.keys().map(|key| target.size.value_of(&key));
            assert!(values == expected[..count], "{kind:?} of {target:?} has wrong values");
            Ok(())
        })
    }

    async fn values(
        &self,
        connection: &Connection,
        kind: ReadKind,
        target: Target,
    ) -> Result<Vec<Bytes>, Failure> {
        let keys = target.keys();
        let key = &keys[0];
        let (start, end) = (key.clone(), [key, &[0][..]].concat());
        match kind {
            ReadKind::Get => {
                Ok(Vec::from_iter(connection.get(FAMILY, key).await.map_err(failure)?))
            }
            ReadKind::BatchGet => of_results(connection.batch_get(FAMILY, &keys[..1]).await),
            ReadKind::BatchGetOfTwoRegions => of_results(connection.batch_get(FAMILY, &keys).await),
            ReadKind::MixedBatch => {
                let number = self.batches.replace(self.batches.get() + 1);
                let mut operations = Operations::default();
                operations.put(FAMILY, &batch_key(target.regions, number), b"", None);
                operations.get(FAMILY, key);
                of_results(connection.batch(operations).await)
            }
            ReadKind::Scan => {
                let scan = Scan { start, end, limit: 10, ..Scan::default() };
                let page = connection.scan(scan).await.map_err(failure)?;
                Ok(page.pairs.iter().map(|(_, value)| Bytes::copy_from_slice(value)).collect())
            }
            ReadKind::FailedSwap => {
                let swap = connection.compare_and_swap(FAMILY, key, Some(b"other"), b"new", None);
                let (is_swapped, previous) = swap.await.map_err(failure)?;
                assert!(!is_swapped);
                Ok(Vec::from_iter(previous))
            }
            ReadKind::TxnKvGet => {
                let command = GetKeys { keys: vec![Key::new(key)], read_ts: None };
                let call = InRegion { header: Header::default(), command };
                Ok(of_found(connection.ask_txn(&call).await.map_err(failure)?.map_err(failure)?))
            }
            ReadKind::TxnGet
            | ReadKind::TxnScan
            | ReadKind::GetInTransaction
            | ReadKind::ScanInTransaction => {
                let answer = server_txn_read(connection, kind, start, end).await;
                of_reply(answer.map_err(failure)?.map_err(failure)?)
            }
            ReadKind::WatchNext => self.watched_values(connection, key).await,
            ReadKind::Put => {
                let key = [target.regions.written, 0];
                let value = target.size.value_of(&key);
                connection.put(FAMILY, &key, &value, None).await.map_err(failure)?;
                Ok(Vec::new())
            }
        }
    }

    /// Reads the change that has written a key.
    async fn watched_values(
        &self,
        connection: &Connection,
        key: &[u8],
    ) -> Result<Vec<Bytes>, Failure> {
        let mut position = self.positions.borrow()[key].clone();
        loop {
            let next = Next::new(WatchRange::raw_key(key), WatchFrom::Position(position));
            let batch = connection.ask_watch(&next).await.map_err(failure)?.map_err(failure)?;
            match batch.events.into_iter().next().map(|event| event.kind) {
                Some(EventKind::Put(value)) => return Ok(vec![value]),
                Some(other) => panic!("{other:?}"),
                None => position = batch.position,
            }
        }
    }
}

async fn server_txn_read(
    connection: &Connection,
    kind: ReadKind,
    start: Vec<u8>,
    end: Vec<u8>,
) -> Result<ServerTxnResult, ClientError> {
    let host = connection.host().await?;
    let keys = vec![Key::new(&start)];
    let read_ts = Timestamp::ZERO;
    let scan = ScanKeys {
        start,
        end,
        read_ts,
        limit: 10,
        bytes_max: 0,
        is_reverse: false,
        keys_only: false,
    };
    let step = match kind {
        ReadKind::TxnGet => return host.call(Single::Get(keys, read_ts, Source::default())).await,
        ReadKind::TxnScan => return host.call(Single::Scan(scan, Source::default())).await,
        ReadKind::GetInTransaction => Step::Get(keys),
        _ => Step::Scan(scan),
    };
    let transaction = host.begin(Begin::within(TRANSACTION_TIMEOUT))?;
    transaction.call(&step).await
}

fn of_results(results: Result<Results, ClientError>) -> Result<Vec<Bytes>, Failure> {
    let results = results.map_err(failure)?;
    let value = |result| match result {
        OperationResult::Value(value) => Some(Ok(Bytes::copy_from_slice(value))),
        OperationResult::Error(refusal) => Some(Err(failure(refusal))),
        OperationResult::Done | OperationResult::NotFound => None,
    };
    results.iter().filter_map(value).collect()
}

fn of_found(found: Vec<Found>) -> Vec<Bytes> {
    found.into_iter().filter_map(|found| found.value).collect()
}

fn of_reply(reply: Reply) -> Result<Vec<Bytes>, Failure> {
    match reply {
        Reply::Found(found, _) => Ok(of_found(found)),
        Reply::Page(page, _) => Ok(page.pairs.into_iter().map(|pair| pair.value).collect()),
        Reply::Started(_, read) => of_reply(*read),
        other => Err(failure(other)),
    }
}
