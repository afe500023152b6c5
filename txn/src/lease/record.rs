//! The records of leases: transactional keys that begin with [`PREFIX`]. Ids are big-endian.
//!
//! | rest of the key | record | value |
//! | --- | --- | --- |
//! | `e` | epoch | a number that only the present keeper knows: 8 |
//! | `g`, id | grant | format 1 (1), time to live in ms (4, little-endian), owner |
//! | `k`, id, key | member | empty |
//! | `n`, id | count of the members | decimal text |
//!
//! A lease lives while it has a grant. A count without a grant says that keys are left to delete.
//! A key belongs to the lease only while its newest version is not later than its member's. So
//! writers need not know of leases.

#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::expect_used))]

use super::{LeaseError, LeaseId};
use crate::record::RecordError;
use std::time::Duration;

/// The beginning of all records' keys.
pub const PREFIX: &[u8] = b"\xff\xff\xffpinion/lease/";
/// The first key after the records.
pub const END: &[u8] = b"\xff\xff\xffpinion/lease0";

const FORMAT: u8 = 1;
const GRANT: &str = "grant of a lease";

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
    /// The user; empty for an administrator.
    pub owner: String,
}

/// Whether a caller's key is kept for the records.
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
