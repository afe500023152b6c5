//! Writing pairs into a cluster, in batches that may be sent twice.

use crate::Error;
use crate::format::Keyspace;
use crate::format::chunk::Pair;
use crate::pace::Pace;
use crate::retry::patiently;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::{
    Atomicity, Changes, Cluster, ColumnFamily, Condition, Error as ClientError, ErrorCode,
    ErrorKind, ExpiryClock, Operations, Refusal, Transaction, TxnOptions, TxnRefusal,
};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::{Instant, now};
use pinion_types::ClusterTime;
use std::cell::Cell;
use std::time::Duration;

/// Bytes of a batch at most, unless its only pair has more.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Bytes that a pair takes in a message beside its key and its value, at most.
pub(super) const PAIR_OVERHEAD_BYTES: usize = 96;
/// Bytes that a message takes beside its pairs, at most. A store leaves more space than this.
const MESSAGE_OVERHEAD_BYTES: usize = 2048;
/// Pairs of a raw batch at most, and of a transactional one.
const RAW_PAIRS_MAX: usize = 8192;
const TXN_PAIRS_MAX: usize = 1024;
/// Conditional writes of one raw batch that are in flight at most.
const SWAPS_MAX: usize = 128;

pub(super) struct Target<'a> {
    cluster: &'a Cluster,
    pace: Pace,
    /// Whether the cluster may be serving. Each raw key then needs a conditional write of its own.
    is_shared: bool,
    /// The wall clock of this machine has no say in which keys have expired.
    clock: ExpiryClock,
    /// Its last reading, and when that arrived.
    time: Cell<(ClusterTime, Instant)>,
    /// It is halved when a store refuses a batch for its size.
    batch_bytes_max: Cell<usize>,
    message_bytes_max: usize,
    written: Cell<u64>,
    expired: Cell<u64>,
}

impl<'a> Target<'a> {
    pub(super) async fn new(
        cluster: &'a Cluster,
        pace: Pace,
        is_shared: bool,
    ) -> Result<Self, Error> {
        let clock = ExpiryClock::default();
        let time = Cell::new((patiently(async || clock.read(cluster, &[]).await).await?, now()));
        // A store closes the connection on a message that is too large.
        let message_bytes_max = patiently(async || cluster.message_bytes_max().await).await?;
        let fitting = message_bytes_max.map_or(usize::MAX, |bytes| bytes / 2);
        Ok(Self {
            cluster,
            pace,
            is_shared,
            clock,
            time,
            batch_bytes_max: Cell::new(BATCH_BYTES_MAX.min(fitting)),
            message_bytes_max: message_bytes_max.unwrap_or(usize::MAX),
            written: Cell::new(0),
            expired: Cell::new(0),
        })
    }

    pub(super) fn batch_bytes_max(&self) -> usize {
        self.batch_bytes_max.get()
    }

    /// Fails for a pair that fits into no message. A store would only close the connection.
    pub(super) fn check_fits(
        &self,
        keyspace: Keyspace,
        key: &[u8],
        bytes: usize,
    ) -> Result<(), Error> {
        if bytes + MESSAGE_OVERHEAD_BYTES <= self.message_bytes_max {
            return Ok(());
        }
        Err(too_large(keyspace, key, &format!("its {bytes} bytes do not fit into a message")))
    }

    pub(super) fn now(&self) -> ClusterTime {
        let (time, arrived) = self.time.get();
        time.plus(arrived.elapsed())
    }

    /// How many keys were written, and how many had expired.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.written.get(), self.expired.get())
    }

    /// Takes back the count of keys that were written, and are deleted again.
    pub(super) fn discount(&self, keys: u64) {
        self.written.update(|count| count.saturating_sub(keys));
    }

    /// How many of these pairs the next batch takes; at least 1.
    pub(super) fn batch_len(&self, keyspace: Keyspace, pairs: &[Pair<'_>]) -> usize {
        let pairs_max = if keyspace.family().is_some() { RAW_PAIRS_MAX } else { TXN_PAIRS_MAX };
        let mut bytes = 0;
        let fitting = pairs.iter().take(pairs_max).take_while(|pair| {
            bytes += pair.size_bytes() + PAIR_OVERHEAD_BYTES;
            bytes <= self.batch_bytes_max.get()
        });
        fitting.count().max(1)
    }

    /// Writes those of the ascending pairs that have not expired.
    pub(super) async fn write(
        &self,
        keyspace: Keyspace,
        mut pairs: Vec<Pair<'_>>,
    ) -> Result<(), Error> {
        // A pause of this machine, or the end of a doubt, outdates the last reading.
        let expiries: Vec<_> =
            pairs.iter().filter_map(|pair| pair.expiry_ms).map(ClusterTime::from_ms).collect();
        if !expiries.is_empty() {
            let time = patiently(async || self.clock.read(self.cluster, &expiries).await).await?;
            self.time.set((time, now()));
        }
        let (all, now) = (pairs.len(), self.now());
        pairs.retain(|pair| !pair.is_expired(now));
        self.expired.update(|count| count + (all - pairs.len()) as u64);
        let mut rest = pairs.as_slice();
        while !rest.is_empty() {
            let (batch, after) = rest.split_at(self.batch_len(keyspace, rest));
            let bytes = batch.iter().map(Pair::size_bytes).sum();
            self.check_fits(keyspace, batch[0].key, bytes)?;
            let written = match keyspace.family() {
                Some(family) if self.is_shared => self.insert_raw(family, batch).await,
                Some(family) => patiently(async || self.put_raw(family, batch, bytes).await).await,
                None => self.insert(batch).await,
            };
            match written {
                Ok(()) => rest = after,
                Err(error) if batch.len() > 1 && is_too_large(&error) => {
                    self.batch_bytes_max.set(bytes / 2);
                    continue;
                }
                Err(error) if is_too_large(&error) => {
                    return Err(too_large(keyspace, batch[0].key, &error));
                }
                Err(ClientError::Txn(TxnRefusal::ConditionFailed(key))) => {
                    return Err(Error::Differs { keys: keyspace.keys(), key });
                }
                Err(error) => return Err(error.into()),
            }
            self.written.update(|count| count + batch.len() as u64);
            self.pace.take(bytes).await;
        }
        Ok(())
    }

    async fn put_raw(
        &self,
        family: ColumnFamily,
        batch: &[Pair<'_>],
        bytes: usize,
    ) -> Result<(), ClientError> {
        let (mut puts, now) = (Operations::with_capacity(batch.len(), bytes), self.now());
        for pair in batch {
            puts.put(family, pair.key, pair.value, ttl_until(pair.expiry_ms, now));
        }
        let results = self.cluster.send_batch(puts, Atomicity::PerRegion).await?;
        ClientError::check_writes(&results)
    }

    /// Writes raw keys that have no value yet. A key with another value fails the batch.
    async fn insert_raw(
        &self,
        family: ColumnFamily,
        batch: &[Pair<'_>],
    ) -> Result<(), ClientError> {
        let insert = async |&Pair { key, value, expiry_ms }: &Pair<'_>| {
            let swap = async || {
                let ttl = ttl_until(expiry_ms, self.now());
                self.cluster.compare_and_swap(family, key, None, value, ttl).await
            };
            match patiently(swap).await? {
                (false, Some(other)) if other != value => {
                    Err(ClientError::Txn(TxnRefusal::ConditionFailed(key.into())))
                }
                // If the key has this value already, an earlier try has written it.
                _ => Ok(()),
            }
        };
        stream::iter(batch).map(&insert).cold_buffer_unordered(SWAPS_MAX).try_collect().await
    }

    /// Writes transactional keys that have no value yet. A key with another value fails the batch.
    async fn insert(&self, batch: &[Pair<'_>]) -> Result<(), ClientError> {
        let put = |all: Changes, it: &Pair<'_>| all.put_if(Condition::Absent, it.key, it.value);
        match self.cluster.atomic_write(batch.iter().fold(Changes::default(), put)).await {
            Ok(_) => return Ok(()),
            Err(error) if is_too_large(&error) => return Err(error),
            // The keys are in several regions, or an earlier try may have written them.
            Err(_) => {}
        }
        let keys: Vec<_> = batch.iter().map(|pair| pair.key.to_vec()).collect();
        let put_missing = async |transaction: &Transaction| {
            for (pair, there) in batch.iter().zip(transaction.batch_get(&keys).await?) {
                match there {
                    None => transaction.put(pair.key, pair.value)?,
                    Some(value) if value == pair.value => {}
                    Some(_) => {
                        return Err(ClientError::Txn(TxnRefusal::ConditionFailed(pair.key.into())));
                    }
                }
            }
            Ok(())
        };
        patiently(async || self.cluster.transact(TxnOptions::default(), &put_missing).await).await
    }
}

/// The time to live of a pair. One that has expired since its batch began gets the shortest.
fn ttl_until(expiry_ms: Option<u64>, now: ClusterTime) -> Option<Duration> {
    expiry_ms.map(|ms| Duration::from_millis(ms.saturating_sub(now.ms()).max(1)))
}

/// The error for changes that were not written. It names a key that differs or is too large.
pub(super) fn refused(changes: &[(&[u8], Option<&[u8]>)], error: ClientError) -> Error {
    if let ClientError::Txn(TxnRefusal::ConditionFailed(key)) = error {
        return Error::Differs { keys: Keyspace::Transactional.keys(), key };
    }
    if error.kind() != ErrorKind::TooLarge {
        return error.into();
    }
    let largest = changes.iter().max_by_key(|(key, value)| {
        let value_bytes = value.map_or(0, <[u8]>::len);
        match error.code() {
            Some(ErrorCode::KeyTooLarge) => key.len(),
            Some(ErrorCode::ValueTooLarge) => value_bytes,
            _ => key.len() + value_bytes,
        }
    });
    too_large(Keyspace::Transactional, largest.map_or(&[][..], |change| change.0), &error)
}

fn too_large(keyspace: Keyspace, key: &[u8], why: &dyn std::fmt::Display) -> Error {
    Error::TooLarge { keys: keyspace.keys(), key: key.to_vec(), why: why.to_string() }
}

fn is_too_large(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Refused(Refusal::TooLarge { .. })
            | ClientError::Txn(TxnRefusal::TooLarge { .. })
    )
}
