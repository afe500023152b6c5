//! What a reader sees of a key: lookups in the records' layout, and reads at a timestamp.
//!
//! Only `stored_newest`, [`past`] and `replace_version` know how versions are laid out.
//!
//! A driver reads at `T` in this order: it admits the read at the region's [`Clock`](crate::Clock),
//! waits for writes in flight that may commit at or below `T`, and calls one of the functions here.
//! They look at the locks and take their view of the data without waiting in between.

use crate::reader::DamagedRecord;
use crate::recent_commits::{Cached, Search};
use crate::record::{Lock, LockSummary, OutcomeRecord, RecordError, Version};
use crate::{Cursor as _, Key, Reader};
use pinion_types::{ColumnFamily, LockInfo, Timestamp};
use std::ops::{Deref, Range};

/// What a caller has learned about transactions whose locks it met before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownTransactions(Vec<(Timestamp, Fate)>);

/// What becomes of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fate {
    /// It is committed at this timestamp.
    Committed(Timestamp),
    /// It does not commit at or below this timestamp: `MAX` if it is rolled back.
    NotUntil(Timestamp),
}

impl KnownTransactions {
    /// Transactions that are remembered at most. A call carries them all.
    pub const COUNT_MAX: usize = 64;

    /// Adds what was learned about the transaction that began at `start_ts`, perhaps in the place
    /// of what was learned first.
    pub fn add(&mut self, start_ts: Timestamp, fate: Fate) {
        self.0.retain(|(known, _)| *known != start_ts);
        if self.0.len() == Self::COUNT_MAX {
            self.0.remove(0);
        }
        self.0.push((start_ts, fate));
    }

    /// The same for a list that is never sent, and so need not forget anything.
    pub(crate) fn add_beyond_bound(&mut self, start_ts: Timestamp, fate: Fate) {
        self.0.retain(|(known, _)| *known != start_ts);
        self.0.push((start_ts, fate));
    }

    /// Every transaction by its start, and what becomes of it.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (Timestamp, Fate)> {
        self.0.iter().copied()
    }

    /// The latest of the commits.
    pub fn latest_commit_ts(&self) -> Timestamp {
        let commits = self.0.iter().filter_map(|(_, fate)| match fate {
            Fate::Committed(commit_ts) => Some(*commit_ts),
            Fate::NotUntil(_) => None,
        });
        commits.max().unwrap_or_default()
    }

    fn get(&self, start_ts: Timestamp) -> Option<Fate> {
        self.0.iter().find(|(known, _)| *known == start_ts).map(|(_, fate)| *fate)
    }
}

/// What a lock means for a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockEffect {
    /// Its change is not visible: the versions count.
    Passes,
    /// Its change is visible, committed at this timestamp.
    Committed(Timestamp),
    /// Nobody here knows whether its change is visible.
    Blocks,
}

impl LockSummary {
    /// What the lock means for a reader at `at`.
    pub(crate) fn standing(&self, at: Timestamp, known: &KnownTransactions) -> LockEffect {
        if !self.is_change() || self.start_ts > at || self.min_commit_ts > at {
            return LockEffect::Passes;
        }
        match known.get(self.start_ts) {
            Some(Fate::Committed(commit_ts)) if commit_ts <= at => LockEffect::Committed(commit_ts),
            Some(Fate::Committed(_)) => LockEffect::Passes,
            Some(Fate::NotUntil(ts)) if ts >= at => LockEffect::Passes,
            Some(Fate::NotUntil(_)) | None => LockEffect::Blocks,
        }
    }
}

/// What a reader found on a key.
#[derive(Clone, Debug)]
pub enum Found<V> {
    /// A version.
    Version(Version<V>),
    /// The lock of a transaction that was committed at this timestamp.
    Committed(Lock<V>, Timestamp),
}

impl<V: Deref<Target = [u8]>> Found<V> {
    /// The key's value; `None` if it was deleted.
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Version(version) => version.value(),
            Self::Committed(lock, _) => lock.value(),
        }
    }

    /// Since when the key has this value.
    pub fn commit_ts(&self) -> Timestamp {
        match self {
            Self::Version(version) => version.commit_ts,
            Self::Committed(_, commit_ts) => *commit_ts,
        }
    }
}

/// What a read of one key comes to: what is there, if anything, or the lock that is in the way.
pub type Answer<T> = Result<T, LockInfo>;

/// Reads a key as of `at`.
///
/// # Errors
/// Those of the region.
pub async fn get<R: Reader>(
    region: &R,
    key: &Key,
    at: Timestamp,
    known: &KnownTransactions,
) -> Result<Answer<Option<Found<R::Value>>>, R::Error> {
    let (standing, info) = region.locks(|locks| match locks.get(key) {
        None => (LockEffect::Passes, None),
        Some(lock) => {
            let standing = lock.standing(at, known);
            (standing, (standing == LockEffect::Blocks).then(|| lock.info(key)))
        }
    });
    if let Some(info) = info {
        return Ok(Err(info));
    }
    if let LockEffect::Committed(commit_ts) = standing
        && let Some(lock) = lock(region, key).await?
        && lock.summary.min_commit_ts <= commit_ts
    {
        return Ok(Ok(Some(committed(region, key, lock, commit_ts).await?)));
    }
    // If the lock has gone since, its change is a version now.
    Ok(Ok(version_at(region, key, at).await?.map(Found::Version)))
}

/// What a reader finds in the lock of a committed transaction.
async fn committed<R: Reader>(
    region: &R,
    key: &Key,
    lock: Lock<R::Value>,
    commit_ts: Timestamp,
) -> Result<Found<R::Value>, R::Error> {
    let Some(reference) = lock.reference() else { return Ok(Found::Committed(lock, commit_ts)) };
    let value = Box::pin(reference.read(region, key)).await?;
    Ok(Found::Version(Version::loaded(lock.summary.start_ts, commit_ts, reference, value)))
}

/// Reads a version's value record, if it has one.
async fn load<R: Reader>(
    region: &R,
    key: &Key,
    version: Option<&mut Version<R::Value>>,
) -> Result<(), R::Error> {
    if let Some(version) = version
        && let Some(reference) = version.unread()
    {
        version.load(Box::pin(reference.read(region, key)).await?);
    }
    Ok(())
}

/// The version of a key that is visible at `at`, whatever is locked.
pub async fn version_at<R: Reader>(
    region: &R,
    key: &Key,
    at: Timestamp,
) -> Result<Option<Version<R::Value>>, R::Error> {
    let mut version = stored_at(region, key, at).await?;
    load(region, key, version.as_mut()).await?;
    Ok(version)
}

/// The same without its value record.
pub(crate) async fn stored_at<R: Reader>(
    region: &R,
    key: &Key,
    at: Timestamp,
) -> Result<Option<Version<R::Value>>, R::Error> {
    match stored_newest(region, key).await? {
        // The search for a past version is a large future, and most reads do without it.
        Some(version) if version.commit_ts > at => Box::pin(past(region, key, at)).await,
        newest => Ok(newest),
    }
}

/// Reads the newest versions of keys, without a timestamp.
///
/// It counts as a read at the returned timestamp: the largest of `floor` and of the commits that
/// were found. In one step with the answer, the driver has to raise the region's clock to it, and
/// to make sure that no write at or below it is in flight or was applied since the call began.
/// Otherwise it calls again; what was read is cached by then.
///
/// # Errors
/// Those of the region.
pub async fn get_newest<R: Reader>(
    region: &R,
    keys: &[Key],
    floor: Timestamp,
    known: &KnownTransactions,
) -> Result<Answer<(Timestamp, Vec<Option<Found<R::Value>>>)>, R::Error> {
    let mut found = Vec::with_capacity(keys.len());
    let mut at = floor;
    for key in keys {
        let fate = region.locks(|locks| {
            locks.get(key).filter(|lock| lock.is_change()).and_then(|lock| known.get(lock.start_ts))
        });
        let mut there = None;
        if let Some(Fate::Committed(commit_ts)) = fate
            && let Some(lock) = lock(region, key).await?
        {
            there = Some(committed(region, key, lock, commit_ts).await?);
        }
        if there.is_none() {
            let mut version = stored_newest(region, key).await?;
            load(region, key, version.as_mut()).await?;
            there = version.map(Found::Version);
        }
        at = at.max(there.as_ref().map_or(Timestamp::ZERO, Found::commit_ts));
        found.push(there);
    }
    let blocked = region.locks(|locks| {
        let mut present = keys.iter().filter_map(|key| Some((key, locks.get(key)?)));
        present
            .find(|(key, lock)| blocks_newest(key, lock, at, known))
            .map(|(key, lock)| lock.info(key))
    });
    Ok(blocked.map_or(Ok((at, found)), Err))
}

/// Whether a lock is in the way of a read of the newest version, which counts as a read at `at`.
fn blocks_newest(key: &Key, lock: &LockSummary, at: Timestamp, known: &KnownTransactions) -> bool {
    // A transaction with two-phase commit is not committed while its primary key is locked.
    let is_open = !lock.is_async && Key::new(&lock.primary) == *key && lock.min_commit_ts > at;
    let fate = known.get(lock.start_ts);
    let is_known = matches!(fate, Some(Fate::Committed(_) | Fate::NotUntil(Timestamp::MAX)));
    lock.is_change() && !is_open && !is_known
}

/// What a refresh found: whether what was read at one timestamp is what would be read at a later
/// one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refreshed {
    /// Nothing has changed.
    Unchanged,
    /// This key has changed.
    Changed(Key),
}

/// Whether keys were changed after `from` and not after `to`, by other transactions than `own`.
/// The driver admits it like a read at `to`. `from` must not be below the GC safe point.
///
/// # Errors
/// Those of the region.
pub async fn refresh<R: Reader>(
    region: &R,
    keys: &[Key],
    (from, to): (Timestamp, Timestamp),
    own: Timestamp,
    known: &KnownTransactions,
) -> Result<Answer<Refreshed>, R::Error> {
    let changed = |key: &Key| Ok(Ok(Refreshed::Changed(key.clone())));
    let mut blocked = None;
    for key in keys {
        let (standing, info) = region.locks(|locks| match locks.get(key) {
            Some(lock) if lock.start_ts != own => (lock.standing(to, known), Some(lock.info(key))),
            _ => (LockEffect::Passes, None),
        });
        match standing {
            LockEffect::Passes => {}
            LockEffect::Committed(commit_ts) if commit_ts <= from => {}
            LockEffect::Committed(_) => return changed(key),
            LockEffect::Blocks => blocked = blocked.or(info),
        }
        let newest = stored_newest(region, key).await?;
        if newest.is_some_and(|there| there.commit_ts > from && there.start_ts != own) {
            return changed(key);
        }
    }
    // A change is certain, whoever is in the way elsewhere.
    Ok(blocked.map_or(Ok(Refreshed::Unchanged), Err))
}

/// A key's newest version with its value, whatever is locked.
pub async fn newest<R: Reader>(
    region: &R,
    key: &Key,
) -> Result<Option<Version<R::Value>>, R::Error> {
    let mut version = stored_newest(region, key).await?;
    load(region, key, version.as_mut()).await?;
    Ok(version)
}

/// Whether a key's newest version has a value. It reads no value record.
pub async fn exists<R: Reader>(region: &R, key: &Key) -> Result<bool, R::Error> {
    Ok(stored_newest(region, key).await?.is_some_and(|newest| !newest.is_delete))
}

/// A key's newest version, without its value record.
pub(crate) async fn stored_newest<R: Reader>(
    region: &R,
    key: &Key,
) -> Result<Option<Version<R::Value>>, R::Error> {
    let record = region.get(ColumnFamily::Write, key.stored()).await?;
    record.map(Version::newest).transpose().map_err(|error| damaged(key.stored(), error))
}

/// The past version that was visible at `at`.
pub(crate) async fn past<R: Reader>(
    region: &R,
    key: &Key,
    at: Timestamp,
) -> Result<Option<Version<R::Value>>, R::Error> {
    let version = first_past(region, key.at(at)..key.end_of_past()).await?;
    // Collection may have removed the version that was visible, and not yet an older one.
    Ok(version.filter(|version| version.end_ts > at))
}

/// The first past version in a range of stored keys: the latest one.
async fn first_past<R: Reader>(
    region: &R,
    range: Range<Vec<u8>>,
) -> Result<Option<Version<R::Value>>, R::Error> {
    let first = region.first(ColumnFamily::Default, &range.start..&range.end).await?;
    first.map(|(stored, record)| decode_past(&stored, record)).transpose()
}

fn decode_past<V: Deref<Target = [u8]>, E: From<DamagedRecord>>(
    stored: &[u8],
    record: V,
) -> Result<Version<V>, E> {
    let commit_ts = Key::parse(stored).and_then(|(_, ts)| ts);
    let version = commit_ts
        .ok_or(RecordError::Length("past version's key"))
        .and_then(|commit_ts| Version::past(commit_ts, record));
    version.map_err(|error| damaged(stored, error))
}

/// A key's lock with its value.
pub(crate) async fn lock<R: Reader>(
    region: &R,
    key: &Key,
) -> Result<Option<Lock<R::Value>>, R::Error> {
    let record = region.get(ColumnFamily::Lock, key.stored()).await?;
    record.map(Lock::decode).transpose().map_err(|error| damaged(key.stored(), error))
}

/// What became of a transaction on a key, as far as the key's records say. `newest` is the key's
/// newest version.
pub(crate) async fn outcome<R: Reader>(
    region: &R,
    key: &Key,
    start_ts: Timestamp,
    newest: Option<&Version<R::Value>>,
) -> Result<Option<OutcomeRecord>, R::Error> {
    if let Some(newest) = newest.filter(|newest| newest.start_ts == start_ts) {
        return Ok(Some(OutcomeRecord::Committed(newest.commit_ts)));
    }
    if region.locks(|locks| locks.may_have_outcome(start_ts)) {
        let stored = key.at(start_ts);
        if let Some(record) = region.get(ColumnFamily::Lock, &stored).await? {
            let outcome = OutcomeRecord::decode(&record);
            return outcome.map(Some).map_err(|error| damaged(&stored, error));
        }
    }
    // Its version may have been replaced. A transaction commits after it began.
    let Some(newest) = newest.filter(|newest| newest.commit_ts > start_ts) else {
        return Ok(None);
    };
    let after = match region.recent_commits().and_then(|it| it.get(key, start_ts)) {
        Some(Cached::Committed(commit_ts)) => return Ok(Some(OutcomeRecord::Committed(commit_ts))),
        Some(Cached::AbsentThrough(through)) => through,
        None => start_ts,
    };
    if after >= newest.commit_ts {
        return Ok(None);
    }
    Box::pin(past_commit(region, key, start_ts, after, newest)).await
}

/// The commit of a transaction, if it wrote one of the past versions between `after` and `newest`.
async fn past_commit<R: Reader>(
    region: &R,
    key: &Key,
    start_ts: Timestamp,
    after: Timestamp,
    newest: &Version<R::Value>,
) -> Result<Option<OutcomeRecord>, R::Error> {
    let range = key.at(Timestamp(newest.commit_ts.0 - 1))..key.at(after);
    // The cache's scope and the cursor's view must be of the same moment.
    let recent_commits = region.recent_commits();
    let mut cursor = region.scan(ColumnFamily::Default, &range.start..&range.end, false);
    let mut search = Search::new(start_ts, after, (newest.start_ts, newest.commit_ts));
    while cursor.advance().await? {
        let version: Version<&[u8]> = decode_past::<_, R::Error>(cursor.key(), cursor.value())?;
        if version.start_ts == start_ts {
            if let Some(recent_commits) = recent_commits {
                recent_commits.count(&search);
            }
            return Ok(Some(OutcomeRecord::Committed(version.commit_ts)));
        }
        if !search.add(version.start_ts, version.commit_ts) {
            break;
        }
    }
    if let Some(recent_commits) = recent_commits {
        recent_commits.add(key, &search);
    }
    Ok(None)
}

pub(crate) fn damaged<E: From<DamagedRecord>>(stored: &[u8], error: RecordError) -> E {
    DamagedRecord { key: stored.to_vec(), error }.into()
}
