//! Bringing a restored backup to a later time, by the change files.
//!
//! Each file is applied as its final state, after the one before. Applying all of them again gives
//! the same result, which is how a restore is continued.
//!
//! All files are checked before the first write. The replay keeps copies of them from that check,
//! and reads only those again for which it had no space.

use super::Restore;
use super::leases::Leases;
use super::target::{PAIR_OVERHEAD_BYTES, refused};
use crate::dates::{Dates, utc};
use crate::format::Keyspace;
use crate::format::changes::{Change, ChangeFile, Span};
use crate::format::manifest::Manifest;
use crate::history::History;
use crate::pace::Pace;
use crate::range::KeyRange;
use crate::retry::patiently;
use crate::spool::{Spool, Spooled};
use crate::{Destination, Error};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::lease_record::has_form;
use pinion_client::{
    Error as ClientError, Refusal, Timestamp, Transaction, TxnOptions, TxnRefusal,
};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_types::ClusterTime;
use pinion_types::map::HashSet;
use pinion_types::small_map::SmallMap;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Keys of one transaction at most.
const BATCH_KEYS_MAX: usize = 256;
/// Keys that are read in one call.
const READS_MAX: usize = 64;
/// Bytes of change files that are kept in memory at most, and that are kept at all.
const MEMORY_BYTES_MAX: usize = 16 << 20;
const KEPT_BYTES_MAX: usize = 1 << 30;

/// The time to which the transactional keys are restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// The state of this timestamp.
    Timestamp(Timestamp),
    /// The state at this time of the cluster. The restore fails with [`Error::Undated`] if the
    /// destination cannot tell which commits came before it.
    Time(ClusterTime),
    /// The latest state that the changes after the backup reach.
    Latest,
}

/// A key with its last value in a file.
type Last<'a> = (&'a [u8], Option<&'a [u8]>);

/// The changes between a backup and a later time.
pub(super) struct Replay<'a> {
    history: History<'a>,
    chain: Vec<(Timestamp, Span)>,
    kept: SmallMap<Span, Kept>,
    range: KeyRange,
    pub(super) until: Timestamp,
}

/// The copy of a change file.
enum Kept {
    InMemory(Vec<u8>),
    Spooled(Spooled),
}

/// The keys that a replay changes and the pairs that it writes, by their hashes.
#[derive(Clone, Default)]
pub(super) struct Changed(HashSet<[u8; 16]>);

impl Changed {
    fn hash(key: &[u8], value: Option<&[u8]>) -> [u8; 16] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&(key.len() as u64).to_le_bytes()).update(key);
        if let Some(value) = value {
            hasher.update(&[1]).update(value);
        }
        *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        !self.0.is_empty() && self.0.contains(&Self::hash(key, None))
    }

    pub(super) fn has_pair(&self, key: &[u8], value: &[u8]) -> bool {
        self.has_key(key) && self.0.contains(&Self::hash(key, Some(value)))
    }

    /// Adds a value if the key is one of those that are changed.
    pub(super) fn add_value(&mut self, key: &[u8], value: &[u8]) {
        if self.has_key(key) {
            self.0.insert(Self::hash(key, Some(value)));
        }
    }
}

impl<'a> Replay<'a> {
    /// Finds the files that lead from a backup to a time, and checks them. `asked` is the time for
    /// which `until` stands, if the caller has given one.
    pub(super) async fn plan(
        destination: &'a Destination,
        manifest: &Manifest,
        (until, asked): (Until, Option<ClusterTime>),
        range: &KeyRange,
    ) -> Result<Self, Error> {
        let (history, from) =
            (History::of(destination).await?, Timestamp(manifest.start.timestamp));
        let reach = history.reach(from);
        if until == Until::Latest {
            history.check_has_no_gap(from).await?;
        }
        let until = if let Until::Timestamp(until) = until { until } else { reach };
        if !(from..=reach).contains(&until) {
            let dates = Dates::for_messages(destination).await;
            let wanted = utc(asked.unwrap_or_else(|| dates.time_of(until)));
            let reach = if reach == from { utc(manifest.start.time()) } else { dates.text(reach) };
            let from = utc(manifest.start.time());
            return Err(Error::OutOfReach { backup: manifest.id(), wanted, from, reach });
        }
        let mut chain = history.chain(from);
        chain.retain(|(after, _)| *after < until);
        let (mut kept, mut total) = (SmallMap::new(), 0_usize);
        let mut spool = Spool::new(destination.keys().clone());
        let keep = async |span: Span, bytes: Bytes| {
            total = total.saturating_add(bytes.len());
            if total <= MEMORY_BYTES_MAX {
                kept.insert(span, Kept::InMemory(bytes.to_vec()));
            } else if total <= KEPT_BYTES_MAX {
                match spool.write(bytes).await {
                    Ok(spooled) => drop(kept.insert(span, Kept::Spooled(spooled))),
                    // The destination still has this file and the later ones.
                    Err(_) => total = KEPT_BYTES_MAX,
                }
            }
        };
        history.check_and_keep(&chain, manifest.start.cluster, keep).await?;
        chain.retain(|(_, span)| !span.is_empty);
        Ok(Self { history, chain, kept, range: range.clone(), until })
    }

    /// Gives the final state of each file to `take`, in their order. Before that, `see` gets each
    /// of its changes, also those of leases.
    async fn each_file(
        &self,
        mut see: impl FnMut(&Change<'_>),
        mut take: impl AsyncFnMut(Vec<Last<'_>>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let spans = self.chain.iter().map(|(_, span)| *span);
        let mut others = self.history.read_ahead(spans.filter(|it| !self.kept.contains_key(it)));
        for (after, span) in &self.chain {
            let file = match self.kept.get(span) {
                Some(Kept::InMemory(bytes)) => self.history.decode(bytes, *span)?,
                Some(Kept::Spooled(copy)) => copy.read(|it| ChangeFile::decode(it, *span)).await?,
                None => {
                    let (_, read) = others.next().await.expect("each file without a copy is read");
                    self.history.decode(&read?, *span)?
                }
            };
            let mut changes = file.changes().expect("the file was checked when it was read");
            changes.retain(|it| *after < it.commit_ts && it.commit_ts <= self.until);
            changes.iter().for_each(&mut see);
            changes.retain(|it| self.range.contains(it.key) && !has_form(it.key));
            let mut last = BTreeMap::new();
            last.extend(changes.iter().map(|change| (change.key, change.value)));
            take(last.into_iter().collect()).await?;
        }
        Ok(())
    }

    /// What it changes. After an interruption a key may have any of the values that it writes.
    pub(super) async fn changed(&self) -> Result<Changed, Error> {
        let mut changed = Changed::default();
        let note = async |changes: Vec<Last<'_>>| {
            for (key, value) in changes {
                changed.0.extend([Changed::hash(key, None), Changed::hash(key, value)]);
            }
            Ok(())
        };
        self.each_file(|_| {}, note).await.map(|()| changed)
    }

    /// Brings `leases` to its time, and writes nothing.
    pub(super) async fn advance(&self, leases: &mut Leases) -> Result<(), Error> {
        self.each_file(|change| leases.note(change), async |_| Ok(())).await
    }

    /// Writes the changes, and returns their number. It brings `leases` to the same time.
    pub(super) async fn apply(
        &self,
        restore: &Restore<'_>,
        leases: &mut Leases,
    ) -> Result<u64, Error> {
        let Restore { target, options, .. } = restore;
        let pace = Pace::new(options.bytes_per_second);
        let mut count = 0;
        let write = async |changes: Vec<Last<'_>>| {
            count += changes.len() as u64;
            let write = async |batch: &[Last<'_>]| {
                target.check_fits(Keyspace::Transactional, batch[0].0, bytes_of(&batch[0]))?;
                let committed = patiently(async || commit(restore, batch).await).await;
                committed.map_err(|error| refused(batch, error))?;
                pace.take(batch.iter().map(bytes_of).sum()).await;
                Ok(())
            };
            stream::iter(batches(&changes, target.batch_bytes_max()))
                .map(&write)
                .cold_buffer_unordered(options.parallel)
                .try_collect::<()>()
                .await
        };
        self.each_file(|change| leases.note(change), write).await.map(|()| count)
    }
}

fn bytes_of((key, value): &Last<'_>) -> usize {
    key.len() + value.map_or(0, <[u8]>::len)
}

fn batches<'a, 'b>(
    mut rest: &'a [Last<'b>],
    bytes_max: usize,
) -> impl Iterator<Item = &'a [Last<'b>]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rest.iter().take(BATCH_KEYS_MAX).take_while(|change| {
            bytes += bytes_of(change) + PAIR_OVERHEAD_BYTES;
            bytes <= bytes_max
        });
        rest.split_off(..fitting.count().max(1))
    })
}

/// Commits changes. An earlier try never commits after this has returned: it could replace the
/// values of a later file.
async fn commit(restore: &Restore<'_>, batch: &[Last<'_>]) -> Result<(), ClientError> {
    let cluster = restore.cluster;
    let work = async |transaction: &Transaction| {
        if let Some(expected) = &restore.expected {
            check_values(transaction, batch, expected).await?;
        }
        batch.iter().try_for_each(|(key, value)| match value {
            Some(value) => transaction.put(key, value),
            None => transaction.delete(key),
        })
    };
    loop {
        match cluster.transact(TxnOptions::default(), &work).await {
            Err(ClientError::TxnUndetermined { start_ts, primary }) => {
                let outcome =
                    patiently(async || cluster.txn_outcome(start_ts, &primary).await).await;
                // This error is not tried again.
                if outcome.map_err(|error| Refusal::invalid(error.to_string()))?.is_some() {
                    return Ok(());
                }
            }
            done => return done,
        }
    }
}

/// Fails if a key has a value that the restore has not given it.
async fn check_values(
    transaction: &Transaction,
    batch: &[Last<'_>],
    expected: &RefCell<Changed>,
) -> Result<(), ClientError> {
    for changes in batch.chunks(READS_MAX) {
        let keys: Vec<_> = changes.iter().map(|(key, _)| key.to_vec()).collect();
        let values = transaction.batch_get(&keys).await?;
        for (key, value) in keys.into_iter().zip(values) {
            if value.is_some_and(|value| !expected.borrow().has_pair(&key, &value)) {
                return Err(ClientError::Txn(TxnRefusal::ConditionFailed(key)));
            }
        }
    }
    Ok(())
}
