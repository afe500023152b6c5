//! Each kind of read of one large value. `pinion bench` makes only some of them.

use anyhow::{Result, anyhow, bail, ensure};
use clap::ValueEnum;
use pinion_capnp::txn::server_txn::{Begin, Reply, ServerTxnResult, Single, Source, Step};
use pinion_capnp::txn::{Found, GetKeys, Header, InRegion, ScanKeys};
use pinion_capnp::watch::{EventKind, Next, WatchFrom, WatchRange};
use pinion_capnp::{Client as Connection, OperationResult, Operations, Results, Scan};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::{ColumnFamily, Timestamp};
use std::net::SocketAddr;
use std::time::Duration;

pub(super) const FAMILY: ColumnFamily = ColumnFamily::Default;
/// Long enough for a slow machine, so that no call fails only because it has waited.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The key of the large value, and the first key after it.
const KEY: &[u8] = b"large";
const END: &[u8] = b"large\0";
/// A raw key after those of `pinion bench`, so that it is in another region. It has no value.
const OTHER_REGION: &[u8] = b"z";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Read {
    Get,
    /// A get of the largest value that a store takes
    LargestGet,
    /// A batch of gets in two regions
    BatchGet,
    /// A batch with a get and a put
    MixedBatch,
    Scan,
    FailedSwap,
    TxnKvGet,
    TxnGet,
    TxnScan,
    /// A get in a transaction that the store runs
    Transaction,
    Watch,
}

/// The value that was written for a kind of read.
pub(super) struct WrittenValue {
    read: Read,
    bytes: usize,
    /// The position of a watch just before the write.
    position: Vec<u8>,
}

pub(super) async fn connect(address: SocketAddr) -> Result<Connection> {
    Ok(Connection::connect(address).await?.with_timeout(TIMEOUT))
}

/// Bytes that no compression makes smaller.
pub(super) fn noise(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    fastrand::fill(&mut value);
    value
}

impl Read {
    pub(super) fn value_bytes(self) -> usize {
        if self == Self::LargestGet { 8 << 20 } else { 2 << 20 }
    }

    pub(super) async fn write_value(self, connection: &Connection) -> Result<WrittenValue> {
        let bytes = self.value_bytes();
        let next = Next::new(WatchRange::raw_key(KEY), WatchFrom::Now);
        let position = connection.ask_watch(&next).await?.map_err(failure)?.position;
        if matches!(self, Self::TxnKvGet | Self::TxnGet | Self::TxnScan | Self::Transaction) {
            let put = Mutation::new(Key::new(KEY), Change::Put(noise(bytes).into()));
            connection
                .host()
                .await?
                .call(Single::AtomicWrite(vec![put]))
                .await?
                .map_err(failure)?;
        } else {
            connection.put(FAMILY, KEY, &noise(bytes), None).await?;
        }
        Ok(WrittenValue { read: self, bytes, position })
    }
}

impl WrittenValue {
    /// Reads the value, and fails unless the answer has its length.
    pub(super) async fn read(&self, connection: &Connection) -> Result<()> {
        let bytes = self.read_bytes(connection).await?;
        ensure!(bytes == self.bytes, "an answer has {bytes} bytes of {}", self.bytes);
        Ok(())
    }

    async fn read_bytes(&self, connection: &Connection) -> Result<usize> {
        let keys = vec![Key::new(KEY)];
        match self.read {
            Read::Get | Read::LargestGet => {
                Ok(connection.get(FAMILY, KEY).await?.unwrap_or_default().len())
            }
            Read::BatchGet => {
                let keys = [KEY.to_vec(), OTHER_REGION.into()];
                bytes_of_results(&connection.batch_get(FAMILY, &keys).await?)
            }
            Read::MixedBatch => {
                let mut operations = Operations::default();
                operations.get(FAMILY, KEY);
                operations.put(FAMILY, END, b"", None);
                bytes_of_results(&connection.batch(operations).await?)
            }
            Read::Scan => {
                let scan = Scan { start: KEY.into(), end: END.into(), limit: 1, ..Scan::default() };
                Ok(connection.scan(scan).await?.pairs.iter().map(|(_, value)| value.len()).sum())
            }
            Read::FailedSwap => {
                let swap = connection.compare_and_swap(FAMILY, KEY, Some(b"other"), b"new", None);
                Ok(swap.await?.1.unwrap_or_default().len())
            }
            Read::TxnKvGet => {
                let header = Header { timeout: Some(TIMEOUT), ..Header::default() };
                let call = InRegion { header, command: GetKeys { keys, read_ts: None } };
                Ok(bytes_of_found(&connection.ask_txn(&call).await?.map_err(failure)?))
            }
            Read::TxnGet => {
                let get = Single::Get(keys, Timestamp::ZERO, Source::default());
                bytes_of_answer(connection.host().await?.call(get).await?)
            }
            Read::TxnScan => {
                let scan = Single::Scan(scan_of_key(), Source::default());
                bytes_of_answer(connection.host().await?.call(scan).await?)
            }
            Read::Transaction => {
                let transaction = connection.host().await?.begin(Begin::within(TIMEOUT))?;
                bytes_of_answer(transaction.call(&Step::Get(keys)).await?)
            }
            Read::Watch => self.watched_bytes(connection).await,
        }
    }

    async fn watched_bytes(&self, connection: &Connection) -> Result<usize> {
        let mut position = self.position.clone();
        loop {
            let mut next = Next::new(WatchRange::raw_key(KEY), WatchFrom::Position(position));
            next.timeout = Some(TIMEOUT);
            let batch = connection.ask_watch(&next).await?.map_err(failure)?;
            match batch.events.first().map(|event| &event.kind) {
                Some(EventKind::Put(value)) => return Ok(value.len()),
                Some(other) => bail!("the watch has another event: {other:?}"),
                None => position = batch.position,
            }
        }
    }
}

fn scan_of_key() -> ScanKeys {
    ScanKeys {
        start: KEY.into(),
        end: END.into(),
        read_ts: Timestamp::ZERO,
        limit: 1,
        bytes_max: 0,
        is_reverse: false,
        keys_only: false,
    }
}

fn failure(why: impl std::fmt::Debug) -> anyhow::Error {
    anyhow!("{why:?}")
}

fn bytes_of_results(results: &Results) -> Result<usize> {
    let bytes = |result| match result {
        OperationResult::Value(value) => Ok(value.len()),
        OperationResult::Error(refusal) => Err(failure(refusal)),
        OperationResult::Done | OperationResult::NotFound => Ok(0),
    };
    results.iter().map(bytes).sum()
}

fn bytes_of_found(found: &[Found]) -> usize {
    found.iter().filter_map(|found| found.value.as_deref()).map(<[u8]>::len).sum()
}

fn bytes_of_answer(answer: ServerTxnResult) -> Result<usize> {
    match answer.map_err(failure)? {
        Reply::Found(found, _) => Ok(bytes_of_found(&found)),
        Reply::Page(page, _) => Ok(page.pairs.iter().map(|pair| pair.value.len()).sum()),
        Reply::Started(_, read) => bytes_of_answer(Ok(*read)),
        other => Err(failure(other)),
    }
}
