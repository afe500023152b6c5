//! The keys of a hole, and the records that must go with what it had.

use pinion_engine::{Error, RepairGuard};
use pinion_txn::Key;
use pinion_txn::record::{Lock, Version};
use pinion_txn::value::ValueRef;
use pinion_types::{ColumnFamily, Refusal, memcomparable};
use std::ops::Range;

/// Bytes of a key in a call. A table still takes it with a family's byte and a timestamp.
pub(super) const KEY_MAX: usize = pinion_engine::table::KEY_LEN_MAX - 16;

/// Stored keys of a family, `[start, end)`. An empty end is the family's end.
pub(super) struct Keys {
    pub(super) family: ColumnFamily,
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
}

/// Why a record is deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unwanted {
    /// A hole may have had a newer one.
    Unsure,
    /// It is a lock or a newest version whose value record is lost.
    Dangling,
    /// It is a value record whose owner is lost.
    Unowned,
}

impl Keys {
    /// Decodes a range whose keys begin with their family's byte.
    pub(super) fn of(range: &Range<Vec<u8>>) -> Result<Self, Refusal> {
        let invalid = || Refusal::invalid("the range is empty, too long, or of no family");
        let (&byte, start) = range.start.split_first().ok_or_else(invalid)?;
        let is_valid = !range.is_empty() && range.start.len().max(range.end.len()) <= KEY_MAX;
        let family = ColumnFamily::from_byte(byte).filter(|_| is_valid);
        let end = range.end.strip_prefix(&[byte]).unwrap_or_default();
        Ok(Self { family: family.ok_or_else(invalid)?, start: start.to_vec(), end: end.to_vec() })
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && (self.end.is_empty() || *key < *self.end)
    }

    /// The transactional records in other families that may depend on those of this range.
    pub(super) fn dependants(&self) -> Vec<(Self, Unwanted)> {
        let start = owner(&self.start).map_or(self.start.clone(), |key| key.stored().to_vec());
        let end = owner(&self.end).map_or(self.end.clone(), |key| key.end());
        let of = |family| Self { family, start: start.clone(), end: end.clone() };
        match self.family {
            ColumnFamily::Default => vec![
                (of(ColumnFamily::Lock), Unwanted::Dangling),
                (of(ColumnFamily::Write), Unwanted::Dangling),
            ],
            _ => vec![(of(ColumnFamily::Default), Unwanted::Unowned)],
        }
    }
}

/// The transactional key that a stored key begins with.
pub(super) fn owner(stored: &[u8]) -> Option<Key> {
    let len = 1 + memcomparable::encoded_len(stored.get(1..)?)?;
    Key::parse(&stored[..len]).map(|(key, _)| key)
}

impl Unwanted {
    /// Judges a record. What cannot be decoded stays.
    pub(super) async fn is(
        self,
        view: &RepairGuard,
        family: ColumnFamily,
        stored: &[u8],
        record: &[u8],
    ) -> Result<bool, Error> {
        match self {
            Self::Unsure => Ok(!view.is_sure(family, stored).await?),
            Self::Dangling => {
                let (Some((key, None)), Ok(Some(value))) =
                    (Key::parse(stored), reference(family, record))
                else {
                    return Ok(false);
                };
                Ok(view.head(ColumnFamily::Default, &value.stored_key(&key)).await?.is_none())
            }
            Self::Unowned => {
                let Some((key, value)) = ValueRef::split(stored) else { return Ok(false) };
                for family in [ColumnFamily::Write, ColumnFamily::Lock] {
                    let Some(record) = view.head(family, key).await? else { continue };
                    if !reference(family, &record).is_ok_and(|there| there != Some(value)) {
                        return Ok(false);
                    }
                }
                Ok(view.head(ColumnFamily::Lock, stored).await?.is_none())
            }
        }
    }
}

/// The value record that a lock or a newest version names.
fn reference(
    family: ColumnFamily,
    record: &[u8],
) -> Result<Option<ValueRef>, pinion_txn::record::RecordError> {
    match family {
        ColumnFamily::Lock => Lock::decode(record).map(|lock| lock.reference()),
        _ => Version::newest(record).map(|version| version.unread()),
    }
}
