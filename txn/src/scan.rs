//! Reads over a range of keys.
//!
//! A scan walks over the newest versions, one entry a key. It looks for a past version only where
//! the newest one is too new, so that old versions cost it nothing. The cursor may leave out keys
//! that were deleted before the snapshot; locks on such keys are found in the lock table.

use crate::read::{self, KnownTransactions, LockEffect, Refreshed};
use crate::record::Version;
use crate::value::Stored;
use crate::{Cursor, Key, Reader};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, LockInfo, Timestamp, memcomparable};
use std::ops::{ControlFlow, Range};

/// What a scan is over.
#[derive(Clone, Copy, Debug)]
pub struct ScanRange<'a> {
    /// The first stored key.
    pub start: &'a [u8],
    /// The first stored key after the range.
    pub end: &'a [u8],
    /// Whether it begins at the end.
    pub is_reverse: bool,
}

/// Why a scan ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanEnd {
    /// It has seen the whole range.
    Complete,
    /// The caller had enough.
    Full,
    /// It has looked at many keys, this one last, and goes on when it is called again. Most of them
    /// may have had no value then.
    Paused(Key),
    /// This lock is in the way. All keys before it were seen.
    Blocked(LockInfo),
}

/// A stored key that is borrowed from its record. A long [`Key`] would take an allocation.
#[derive(Clone, Copy, Debug)]
pub struct KeyRef<'a>(&'a [u8]);

impl KeyRef<'_> {
    /// An owned copy of the key.
    pub fn to_key(self) -> Key {
        Key::from_stored(self.0)
    }

    /// Replaces the content of `buffer` with the caller's key.
    #[inline]
    pub fn decode_into(self, buffer: &mut Vec<u8>) {
        let encoded = Zone::Transactional.caller_key(self.0).unwrap_or_default();
        buffer.clear();
        memcomparable::for_each_part(encoded, |part| buffer.extend_from_slice(part));
    }
}

/// Keys that one call looks at.
pub const KEYS_MAX: usize = 20_000;

/// Locks that a scan meets, looked at in the step in which it begins.
struct Locks {
    /// Keys whose locks count as versions, and when those were committed, in the scan's order.
    committed: Vec<(Key, Timestamp)>,
    /// The first lock in the way.
    blocked: Option<(Key, LockInfo)>,
}

impl Locks {
    fn look<R: Reader>(
        region: &R,
        range: ScanRange<'_>,
        at: Timestamp,
        known: &KnownTransactions,
    ) -> Self {
        let mut found = Self { committed: Vec::new(), blocked: None };
        region.locks(|locks| {
            let mut present = locks.range(range.start..range.end);
            let mut next = || if range.is_reverse { present.next_back() } else { present.next() };
            while let Some((key, lock)) = next() {
                match lock.standing(at, known) {
                    LockEffect::Passes => {}
                    LockEffect::Committed(commit_ts) => {
                        found.committed.push((key.clone(), commit_ts));
                    }
                    LockEffect::Blocks => {
                        found.blocked = Some((key.clone(), lock.info(key)));
                        return;
                    }
                }
            }
        });
        found
    }
}

/// Gives `take` every key of a range that has a value at `at`, with the value and its commit's
/// timestamp, until `take` breaks off.
///
/// # Errors
/// Those of the region.
pub async fn scan<R: Reader>(
    region: &R,
    range: ScanRange<'_>,
    at: Timestamp,
    known: &KnownTransactions,
    mut take: impl FnMut(&Key, &[u8], Timestamp) -> ControlFlow<()>,
) -> Result<ScanEnd, R::Error> {
    let (mut start, mut end) = (range.start.to_vec(), range.end.to_vec());
    loop {
        let mut unread = None;
        let rest = ScanRange { start: &start, end: &end, ..range };
        let ended = scan_stored(region, rest, at, known, |key, value, commit_ts| match value {
            Stored::Inline(value) => take(&key.to_key(), value, commit_ts),
            Stored::Apart(reference) => {
                unread = Some((key.to_key(), reference, commit_ts));
                ControlFlow::Break(())
            }
        });
        let ended = ended.await?;
        let Some((key, reference, commit_ts)) = unread else { return Ok(ended) };
        if take(&key, &reference.read(region, &key).await?, commit_ts).is_break() {
            return Ok(ScanEnd::Full);
        }
        match range.is_reverse {
            true => key.stored().clone_into(&mut end),
            false => start = key.end(),
        }
    }
}

/// Like [`scan`], but it reads no value record. The caller reads those that it needs.
pub async fn scan_stored<R: Reader>(
    region: &R,
    range: ScanRange<'_>,
    at: Timestamp,
    known: &KnownTransactions,
    mut take: impl FnMut(KeyRef<'_>, Stored<'_>, Timestamp) -> ControlFlow<()>,
) -> Result<ScanEnd, R::Error> {
    let locks = Locks::look(region, range, at, known);
    let (start, end) = match &locks.blocked {
        Some((key, _)) if range.is_reverse => (key.end(), range.end.to_vec()),
        Some((key, _)) => (range.start.to_vec(), key.stored().to_vec()),
        None => (range.start.to_vec(), range.end.to_vec()),
    };
    let mut cursor = region.scan(ColumnFamily::Write, &start..&end, range.is_reverse);
    cursor.skip_deletes_through(at);
    let mut committed = locks.committed.into_iter().peekable();
    let mut looked_at = 0;
    loop {
        let has_entry = cursor.advance().await?;
        // Keys that had no version before their transaction.
        while let Some((key, commit_ts)) = committed.next_if(|(key, _)| {
            !has_entry
                || (key.stored() < cursor.key()) != range.is_reverse && key.stored() != cursor.key()
        }) {
            if take_locked(region, &key, (commit_ts, at), &mut take).await?.is_break() {
                return Ok(ScanEnd::Full);
            }
        }
        if !has_entry {
            break;
        }
        let (stored, record) = cursor.pair();
        let newest = Version::newest(record).map_err(|error| read::damaged(stored, error))?;
        let Some((_, None)) = Key::split(stored) else { continue };
        let key = KeyRef(stored);
        let locked = committed.next_if(|(locked, _)| locked.stored() == stored);
        let flow = if let Some((key, commit_ts)) = locked {
            take_locked(region, &key, (commit_ts, at), &mut take).await?
        } else if newest.commit_ts <= at {
            take_version(key, Some(&newest), &mut take)
        } else {
            take_version(key, read::past(region, &key.to_key(), at).await?.as_ref(), &mut take)
        };
        if flow.is_break() {
            return Ok(ScanEnd::Full);
        }
        looked_at += 1;
        if looked_at == KEYS_MAX {
            return Ok(ScanEnd::Paused(key.to_key()));
        }
    }
    Ok(locks.blocked.map_or(ScanEnd::Complete, |(_, info)| ScanEnd::Blocked(info)))
}

fn take_version<V: std::ops::Deref<Target = [u8]>>(
    key: KeyRef<'_>,
    version: Option<&Version<V>>,
    take: &mut impl FnMut(KeyRef<'_>, Stored<'_>, Timestamp) -> ControlFlow<()>,
) -> ControlFlow<()> {
    match version.and_then(|version| Some((version.stored()?, version.commit_ts))) {
        Some((value, commit_ts)) => take(key, value, commit_ts),
        None => ControlFlow::Continue(()),
    }
}

/// Takes the value of a lock whose transaction is committed.
async fn take_locked<R: Reader>(
    region: &R,
    key: &Key,
    (commit_ts, at): (Timestamp, Timestamp),
    take: &mut impl FnMut(KeyRef<'_>, Stored<'_>, Timestamp) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, R::Error> {
    let own = KeyRef(key.stored());
    match read::lock(region, key).await? {
        Some(lock) if lock.summary.min_commit_ts <= commit_ts => {
            Ok(lock.stored().map_or(ControlFlow::Continue(()), |value| take(own, value, commit_ts)))
        }
        // It is a version by now.
        _ => Ok(take_version(own, read::stored_at(region, key, at).await?.as_ref(), take)),
    }
}

/// Whether a key of the range was changed after `from` and not after `to`, by other transactions
/// than `own`. As [`read::refresh`], for keys that a scan did or did not find.
///
/// # Errors
/// Those of the region.
pub async fn refresh_range<R: Reader>(
    region: &R,
    range: Range<&[u8]>,
    (from, to): (Timestamp, Timestamp),
    own: Timestamp,
    known: &KnownTransactions,
) -> Result<read::Answer<Refreshed>, R::Error> {
    let mut blocked = None;
    let changed = region.locks(|locks| {
        for (key, lock) in locks.range(range.clone()).filter(|(_, lock)| lock.start_ts != own) {
            match lock.standing(to, known) {
                LockEffect::Committed(commit_ts) if commit_ts > from => return Some(key.clone()),
                LockEffect::Committed(_) | LockEffect::Passes => {}
                LockEffect::Blocks => blocked = blocked.take().or_else(|| Some(lock.info(key))),
            }
        }
        None
    });
    if let Some(key) = changed {
        return Ok(Ok(Refreshed::Changed(key)));
    }
    let mut cursor = region.scan(ColumnFamily::Write, range, false);
    cursor.skip_deletes_through(from);
    while cursor.advance().await? {
        let newest =
            Version::newest(cursor.value()).map_err(|error| read::damaged(cursor.key(), error))?;
        if newest.commit_ts > from && newest.start_ts != own {
            let key = Key::parse(cursor.key()).map(|(key, _)| key);
            return Ok(Ok(key.map_or(Refreshed::Unchanged, Refreshed::Changed)));
        }
    }
    Ok(blocked.map_or(Ok(Refreshed::Unchanged), Err))
}
