//! The records of leases: transactional keys that begin with [`PREFIX`]. Ids are big-endian.
//!
//! | rest of the key | record | value |
//! | --- | --- | --- |
//! | `e` | epoch | a number that only the present keeper knows: 8 |
//! | `g`, id | grant | format 1 (1), time to live in ms (4, little-endian), owner |
//! | `k`, id, key | member | empty, or [`LOCK_MARK`] |
//! | `n`, id | count of the members | decimal text |
//!
//! A lease lives while it has a grant. A count without a grant says that keys are left to delete.
//! A key belongs to the lease only while its newest version is not later than its member's. So
//! writers need not know of leases.
//!
//! Any other key under the prefix is a user's. So is a key of these forms until the cluster's first
//! lease; see [`Since`].

#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::expect_used))]

use super::{LeaseAction, LeaseError, LeaseId, fence};
use crate::record::RecordError;
use crate::{Key, Mutation};
use pinion_types::Timestamp;
use std::time::Duration;

/// The beginning of all records' keys.
pub const PREFIX: &[u8] = b"\xff\xff\xffpinion/lease/";
/// The first key after the records.
pub const END: &[u8] = b"\xff\xff\xffpinion/lease0";
/// The value of a member whose key was put as a lock. The end of a lease deletes such keys last.
pub const LOCK_MARK: &[u8] = &[1];

const FORMAT: u8 = 1;
const GRANT: &str = "grant of a lease";
/// A number counts as a timestamp if it differs from the present one by this fraction at most: over
/// three years.
const PLAUSIBLE_FRACTION: u64 = 16;

/// Which record a key is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    /// Keeps a former keeper from ending leases.
    Epoch,
    /// The lease lives.
    Grant(LeaseId),
    /// The key was put with the lease.
    Member(LeaseId, &'a [u8]),
    /// How many members the lease has.
    Count(LeaseId),
}

/// The value of a grant. It never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The time to live.
    pub ttl: Duration,
    /// The text of an [`Owner`](pinion_types::Owner); empty for an administrator.
    pub owner: String,
}

/// From which timestamp on a cluster's keys in the form of a record are records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Since(pub Timestamp);

impl Since {
    /// The cluster has had no lease.
    pub const NEVER: Self = Self(Timestamp::MAX);
    /// Release 0.2.0 has granted the first lease, and has not noted when.
    const ALWAYS: Self = Self(Timestamp::ZERO);
    /// `TxnKv.lease` answers this with one ended lease, whose id is the timestamp.
    pub const QUESTION: LeaseAction = LeaseAction::ListAfter(LeaseId(u64::MAX));

    /// Whether a version of a key is a record.
    pub fn has_record(self, key: &[u8], commit_ts: Timestamp) -> bool {
        self.0 <= commit_ts && has_form(key)
    }

    /// Decodes the entry of the cluster metadata.
    pub fn decode(value: &[u8]) -> Self {
        let timestamp = value.get(1..).and_then(<[u8]>::first_chunk);
        timestamp.map_or(Self::ALWAYS, |bytes| Self(Timestamp(u64::from_le_bytes(*bytes))))
    }

    /// The entry of the cluster metadata.
    pub fn encode(self) -> Vec<u8> {
        [&[FORMAT][..], &self.0.0.to_le_bytes()].concat()
    }
}

/// Whether a caller's key has the exact form of a record.
pub fn has_form(key: &[u8]) -> bool {
    Record::parse(key).is_some()
}

/// Whether a key may sort among or after the records. It costs one comparison.
#[inline]
pub fn is_near(key: &Key) -> bool {
    matches!(key.stored(), [_, 0xff, 0xff, 0xff, ..])
}

/// Whether a command changes the epoch and nothing else.
#[inline]
pub fn is_only_epoch(changes: &[Mutation]) -> bool {
    let is_epoch = |key: &Key| Record::parse(&key.caller_key()) == Some(Record::Epoch);
    matches!(changes, [only] if is_near(&only.key) && is_epoch(&only.key))
}

/// Whether a caller's key is under the prefix of the records, where users with prefixes have no
/// rights.
pub fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(PREFIX)
}

/// The range of all records of the kind that `record` makes.
pub fn all(record: fn(LeaseId) -> Record<'static>) -> (Vec<u8>, Vec<u8>) {
    (record(LeaseId(0)).key(), record(LeaseId(u64::MAX)).key())
}

/// The range of a lease's members.
pub fn members(id: LeaseId) -> (Vec<u8>, Vec<u8>) {
    (Record::Member(id, b"").key(), Record::Member(LeaseId(id.0.saturating_add(1)), b"").key())
}

impl<'a> Record<'a> {
    /// The record that has this caller's key.
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let (kind, rest) = key.strip_prefix(PREFIX)?.split_first()?;
        let named =
            rest.split_first_chunk().map(|(id, key)| (LeaseId(u64::from_be_bytes(*id)), key));
        match (kind, named) {
            (b'e', _) if rest.is_empty() => Some(Self::Epoch),
            (b'g', Some((id, []))) => Some(Self::Grant(id)),
            (b'k', Some((id, key @ [_, ..]))) => Some(Self::Member(id, key)),
            (b'n', Some((id, []))) => Some(Self::Count(id)),
            _ => None,
        }
    }

    /// Whether the record can have this value.
    pub fn may_have(self, value: &[u8]) -> bool {
        match self {
            Self::Epoch => value.len() == size_of::<u64>(),
            Self::Grant(_) => Grant::decode(value).is_ok(),
            Self::Member(fence::LEASE, _) => fence::decode(value).is_some(),
            Self::Member(..) => value.is_empty() || value == LOCK_MARK,
            Self::Count(_) => str::from_utf8(value).is_ok_and(|it| it.parse::<i64>().is_ok()),
        }
    }

    /// Whether a put or a deletion at about this time looks like the work of leases, whose ids and
    /// epochs are timestamps. It decides only where an earlier release has left no [`Since`].
    pub fn is_plausible(self, value: Option<&[u8]>, at: Timestamp) -> bool {
        let number = match self {
            Self::Epoch => value.and_then(<[u8]>::first_chunk).copied().map(u64::from_le_bytes),
            Self::Member(fence::LEASE, _) => value.map_or(Some(at.0), fence::decode),
            Self::Grant(id) | Self::Member(id, _) | Self::Count(id) => Some(id.0),
        };
        number.is_some_and(|number| number.abs_diff(at.0) < at.0 / PLAUSIBLE_FRACTION)
            && value.is_none_or(|value| self.may_have(value))
    }

    /// The range of the records of its kind whose ids begin with the same byte.
    pub fn neighbours(self) -> (Vec<u8>, Vec<u8>) {
        let mut start = self.key();
        start.truncate(PREFIX.len() + 2);
        let end = match (self, start.as_slice()) {
            (Self::Epoch, _) | (_, []) => [&start[..], &[0]].concat(),
            (_, [before @ .., byte, 0xff] | [before @ .., byte]) => [before, &[byte + 1]].concat(),
        };
        (start, end)
    }

    /// Its caller's key.
    pub fn key(self) -> Vec<u8> {
        match self {
            Self::Epoch => [PREFIX, b"e"].concat(),
            Self::Grant(id) => [PREFIX, b"g", &id.0.to_be_bytes()].concat(),
            Self::Member(id, key) => [PREFIX, b"k", &id.0.to_be_bytes(), key].concat(),
            Self::Count(id) => [PREFIX, b"n", &id.0.to_be_bytes()].concat(),
        }
    }
}

impl Grant {
    /// Decodes a grant.
    pub fn decode(value: &[u8]) -> Result<Self, RecordError> {
        match value.split_first_chunk::<5>() {
            Some(([FORMAT, ttl_ms @ ..], owner)) => Ok(Self {
                ttl: Duration::from_millis(u32::from_le_bytes(*ttl_ms).into()),
                owner: String::from_utf8_lossy(owner).into_owned(),
            }),
            Some(([byte, ..], _)) => Err(RecordError::Form { record: GRANT, byte: *byte }),
            None => Err(RecordError::Length(GRANT)),
        }
    }

    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        let ttl_ms = u32::try_from(self.ttl.as_millis()).unwrap_or(u32::MAX);
        [&[FORMAT][..], &ttl_ms.to_le_bytes(), self.owner.as_bytes()].concat()
    }

    /// Fails unless `user` is the owner, or is empty for an administrator.
    pub fn check_user(&self, id: LeaseId, user: &str) -> Result<(), LeaseError> {
        if user.is_empty() || user == self.owner { Ok(()) } else { Err(LeaseError::Foreign(id)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn records_are_as_their_table_says() {
        let member = Record::Member(LeaseId(258), b"a").key();
        assert_eq!(member, b"\xff\xff\xffpinion/lease/k\0\0\0\0\0\0\x01\x02a");
        let (start, end) = members(LeaseId(258));
        assert!(start < member && member < end && end.as_slice() < END);
        let grant = Grant { ttl: Duration::from_secs(1), owner: "ann".into() };
        assert_eq!(grant.encode(), b"\x01\xe8\x03\0\0ann");
        assert_eq!(Grant::decode(&grant.encode()), Ok(grant));
    }

    #[test]
    fn the_time_of_the_first_lease_is_read_in_both_forms() {
        let (stored, since) = (b"\x01\x02\x01\0\0\0\0\0\0", Since(Timestamp(258)));
        assert_eq!((Since::decode(stored), since.encode()), (since, stored.to_vec()));
        assert_eq!(Since::decode(&[1]), Since::ALWAYS);
    }

    #[test]
    fn only_a_timestamp_is_a_plausible_epoch() {
        let at = Timestamp(1_800_000_000_000 << 18);
        assert!(Record::Epoch.is_plausible(Some(&(at.0 - 5).to_le_bytes()), at));
        for value in [*b"12345678", 6_u64.to_be_bytes(), 7_u64.to_be_bytes(), 6_u64.to_le_bytes()] {
            assert!(!Record::Epoch.is_plausible(Some(&value), at));
        }
    }

    #[test]
    fn a_record_is_among_its_neighbours() {
        for record in
            [Record::Epoch, Record::Grant(LeaseId(0)), Record::Member(LeaseId(u64::MAX), b"a")]
        {
            let (start, end) = record.neighbours();
            assert!((start..end).contains(&record.key()) && is_near(&Key::new(&record.key())));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn any_bytes_are_refused_or_read_back(kind in b'e'..=b'n', rest in "[\x00-\x02]{0,10}") {
            let key = [PREFIX, &[kind], rest.as_bytes()].concat();
            prop_assert!(Record::parse(&key).is_none_or(|record| record.key() == key));
            let grant = Grant::decode(rest.as_bytes()).ok();
            prop_assert!(grant.is_none_or(|grant| grant.encode() == rest.as_bytes()));
        }
    }
}
