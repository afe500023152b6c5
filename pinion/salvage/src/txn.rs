//! The value of each transactional key, from its records in the three families.
//!
//! A lock counts if its transaction is committed. If the newest version is lost, a value record
//! without an owner or else the last past version stands in for it, and the key is named.

mod outcome;

use crate::plan::Plan;
use crate::ranges::in_family;
use crate::replay::tree_key;
use crate::report::Reason;
use bytes::Bytes;
use outcome::{TxnOutcome, TxnOutcomes};
use pinion_engine::salvage::{Doubt, Merged, Newest};
use pinion_txn::Key;
use pinion_txn::record::{Lock, LockKind, Version};
use pinion_txn::value::{Stored, ValueRef};
use pinion_types::{ColumnFamily, Timestamp, memcomparable};
use std::collections::BTreeSet;

/// The transactional keys of a range, in their order.
pub(crate) struct TxnKeys<'a> {
    plan: &'a Plan,
    /// Each family with its next record, in the order of [`ColumnFamily::ALL`].
    families: [(Merged<'a>, Option<Newest>); 3],
    outcomes: TxnOutcomes<'a>,
}

/// A key as the salvage leaves it.
pub(crate) struct Resolved {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Bytes>,
    pub(crate) start_ts: Timestamp,
    pub(crate) commit_ts: Timestamp,
    pub(crate) reason: Option<Reason>,
}

/// A version, or the change of a lock.
struct Candidate {
    start_ts: Timestamp,
    commit_ts: Timestamp,
    /// When it was replaced.
    end_ts: Timestamp,
    /// `None` for a deletion, and while `unread` is set.
    value: Option<Bytes>,
    unread: Option<ValueRef>,
    rank: u64,
    doubt: Option<Doubt>,
}

/// The records of one key.
#[derive(Default)]
struct Records {
    newest: Option<Candidate>,
    /// The lock's change, and its primary key.
    lock: Option<(Candidate, Bytes)>,
    past: Option<Candidate>,
    /// The latest value record that has no owner. It has a `start_ts` if a lock has written it.
    orphan: Option<Candidate>,
    /// The doubt of a newest version or a lock that has no value, or cannot be decoded.
    unusable: Option<Doubt>,
}

impl<'a> TxnKeys<'a> {
    /// Reads a range of stored keys.
    pub(crate) fn new(plan: &'a Plan, start: &[u8], end: &[u8]) -> anyhow::Result<Self> {
        let read =
            |it: ColumnFamily| (plan.sources.read(in_family(it.as_byte(), start, end)), None);
        let mut families = ColumnFamily::ALL.map(read);
        for (merged, next) in &mut families {
            *next = merged.next_key()?;
        }
        Ok(Self { plan, families, outcomes: TxnOutcomes::new(&plan.sources) })
    }

    /// The next key that has any record.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<Resolved>> {
        let next = self.families.iter().flat_map(|(_, next)| next).map(|it| &it.key[1..]).min();
        let Some(next) = next else { return Ok(None) };
        let len = memcomparable::encoded_len(&next[1..]).map_or(next.len(), |len| len + 1);
        let stored = next[..len].to_vec();
        let records = self.gather(&stored)?;
        let Some(key) = memcomparable::decode(&stored[1..]) else {
            anyhow::bail!("a table has the malformed key {}", stored.escape_ascii());
        };
        let (chosen, reason) = self.choose(&stored, records)?;
        let times = chosen.as_ref().map(|it| (it.start_ts, it.commit_ts));
        let ((start_ts, commit_ts), value) =
            (times.unwrap_or_default(), chosen.and_then(|it| it.value));
        Ok(Some(Resolved { key, value, start_ts, commit_ts, reason }))
    }

    /// The family's next record, if it is one of this key.
    fn take(&mut self, family: ColumnFamily, stored: &[u8]) -> anyhow::Result<Option<Newest>> {
        let (merged, next) = &mut self.families[usize::from(family.as_byte())];
        match next.as_ref().is_some_and(|next| next.key[1..].starts_with(stored)) {
            true => Ok(std::mem::replace(next, merged.next_key()?)),
            false => Ok(None),
        }
    }

    fn gather(&mut self, stored: &[u8]) -> anyhow::Result<Records> {
        let (mut records, mut ended) = (Records::default(), BTreeSet::new());
        while let Some(record) = self.take(ColumnFamily::Write, stored)? {
            records.newest = Candidate::of_version(&record, None);
            records.unusable =
                records.newest.is_none().then(|| record.doubt.unwrap_or(Doubt::ValueLost));
        }
        while let Some(record) = self.take(ColumnFamily::Lock, stored)? {
            if record.key.len() > stored.len() + 1 {
                ended.extend(ValueRef::split(&record.key[1..]).map(|_| record.key[1..].to_vec()));
            } else if let Some(Ok(lock)) = record.value.clone().map(Lock::decode) {
                records.lock = Candidate::of_lock(&record, lock);
            } else {
                records.unusable = record.doubt.or(Some(Doubt::ValueLost));
            }
        }
        while let Some(record) = self.take(ColumnFamily::Default, stored)? {
            if let Some((_, reference)) = ValueRef::split(&record.key[1..]) {
                let has_ended = ended.contains(&record.key[1..]);
                records.add_value(reference, record, has_ended);
            } else if records.past.is_none()
                && let Some((_, Some(commit_ts))) = Key::split(&record.key[1..])
            {
                records.past = Candidate::of_version(&record, Some(commit_ts));
            }
        }
        Ok(records)
    }

    fn choose(
        &mut self,
        stored: &[u8],
        records: Records,
    ) -> anyhow::Result<(Option<Candidate>, Option<Reason>)> {
        let Records { newest, lock, past, orphan, unusable } = records;
        let mut reason = unusable.map(Reason::Doubt);
        // A later version has ended the lock, whose tombstone is lost.
        let is_held = |(lock, _): &(Candidate, Bytes)| {
            newest.as_ref().is_none_or(|it| it.rank < lock.rank && it.start_ts != lock.start_ts)
        };
        if let Some((lock, primary)) = lock.filter(is_held) {
            match self.outcomes.of(lock.start_ts, &primary)? {
                TxnOutcome::Committed if lock.unread.is_none() => {
                    let reason = lock.doubt.map(Reason::Doubt);
                    return Ok((Some(lock), reason));
                }
                TxnOutcome::Committed => reason = Some(Reason::Doubt(Doubt::ValueLost)),
                TxnOutcome::Unknown => reason = Some(Reason::Undecided),
                TxnOutcome::RolledBack => {}
            }
        }
        let commit_ts = newest.as_ref().map_or(Timestamp::ZERO, |newest| newest.commit_ts);
        let beneath = reason.or(Some(Reason::Doubt(Doubt::Beneath)));
        if let Some(orphan) = orphan.filter(|orphan| orphan.commit_ts > commit_ts) {
            // Its owner may be a lost lock, whose transaction has never committed.
            return Ok(match newest {
                Some(newest) if orphan.start_ts != Timestamp::ZERO => {
                    (Some(newest), Some(Reason::Undecided))
                }
                _ => (Some(orphan), beneath),
            });
        }
        let Some(newest) = newest else {
            // Garbage collection may also have removed the key's deletion before its past versions.
            let key = tree_key(ColumnFamily::Write, stored);
            let may_be_lost = || {
                unusable.is_some()
                    || self.plan.lost.contains(&key)
                    || self.plan.unsure.contains(&key)
            };
            return Ok(match past {
                Some(past) if may_be_lost() => (Some(past), beneath),
                _ => (None, reason),
            });
        };
        Ok(match past {
            past if newest.unread.is_some() => (past, Some(Reason::Doubt(Doubt::ValueLost))),
            Some(past) if past.commit_ts > commit_ts && past.unread.is_none() => {
                (Some(past), beneath)
            }
            Some(past) if past.end_ts > commit_ts => (Some(newest), beneath),
            _ => {
                let reason = reason.or(newest.doubt.map(Reason::Doubt));
                (Some(newest), reason)
            }
        })
    }
}

impl Records {
    /// Gives a value record to the candidates that refer to it.
    fn add_value(&mut self, reference: ValueRef, record: Newest, has_ended: bool) {
        let Some(value) = record.value.filter(|value| value.len() == reference.byte_len()) else {
            return;
        };
        let lock = self.lock.as_mut().map(|(lock, _)| lock);
        let mut is_owned = has_ended;
        for owner in [self.newest.as_mut(), lock, self.past.as_mut()].into_iter().flatten() {
            if owner.unread.take_if(|unread| *unread == reference).is_some() {
                (owner.value, is_owned) = (Some(value.clone()), true);
                owner.doubt = owner.doubt.or(record.doubt.filter(|it| *it == Doubt::Guessed));
            }
        }
        let written = reference.timestamp();
        if !is_owned && self.orphan.as_ref().is_none_or(|orphan| orphan.commit_ts < written) {
            self.orphan = Some(Candidate {
                start_ts: if reference.is_of_lock() { written } else { Timestamp::ZERO },
                commit_ts: written,
                end_ts: Timestamp::MAX,
                value: Some(value),
                unread: None,
                rank: record.rank,
                doubt: record.doubt,
            });
        }
    }
}

impl Candidate {
    /// A newest version, or the past one that was committed at `past_ts`.
    fn of_version(record: &Newest, past_ts: Option<Timestamp>) -> Option<Self> {
        let bytes = record.value.as_ref()?;
        let version = match past_ts {
            Some(commit_ts) => Version::past(commit_ts, &bytes[..]).ok()?,
            None => Version::newest(&bytes[..]).ok()?,
        };
        let value = match version.stored() {
            Some(Stored::Inline(value)) => Some(bytes.slice_ref(value)),
            _ => None,
        };
        let Version { start_ts, commit_ts, end_ts, .. } = version;
        let (unread, rank, doubt) = (version.unread(), record.rank, record.doubt);
        Some(Self { start_ts, commit_ts, end_ts, value, unread, rank, doubt })
    }

    /// The change of a lock that has one, and its primary key.
    fn of_lock(record: &Newest, lock: Lock<Bytes>) -> Option<(Self, Bytes)> {
        let unread = lock.reference();
        let value = if unread.is_none() { lock.value().map(Bytes::copy_from_slice) } else { None };
        let (summary, rank, doubt) = (lock.summary, record.rank, record.doubt);
        let (start_ts, end_ts) = (summary.start_ts, Timestamp::MAX);
        let commit_ts = summary.min_commit_ts.max(start_ts);
        let change = Self { start_ts, commit_ts, end_ts, value, unread, rank, doubt };
        (summary.kind != LockKind::Check).then_some((change, summary.primary))
    }
}
