//! Where a key's records are stored.
//!
//! `U` is the caller's key in memcomparable form, of which none begins another. All records of a
//! key begin with `x U`, so that they are neighbours and no split parts them.
//!
//! | record | family | stored key |
//! | --- | --- | --- |
//! | newest version | `write` | `x U` |
//! | past version | `default` | `x U !commit_ts` |
//! | lock | `lock` | `x U` |
//! | outcome record | `lock` | `x U !start_ts` |
//!
//! `!ts` is a timestamp with all bits inverted, big-endian: later timestamps sort first.

use pinion_types::key::{Escaped, Zone};
use pinion_types::{Timestamp, memcomparable};
use smallvec::{SmallVec, smallvec};
use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

/// Bytes that a timestamp adds to a stored key.
const TIMESTAMP_LEN: usize = 8;

/// A caller's key in its stored form, `x U`. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Arc<[u8]>);

impl Key {
    /// The key of this caller's key.
    pub fn new(caller_key: &[u8]) -> Self {
        let mut stored: SmallVec<[u8; 128]> = smallvec![Zone::Transactional.prefix()];
        memcomparable::for_each_group(caller_key, |group| stored.extend_from_slice(group));
        Self(stored.as_slice().into())
    }

    /// The key, and the timestamp if there is one, of a record's stored key; `None` if it is none.
    pub fn parse(stored: &[u8]) -> Option<(Self, Option<Timestamp>)> {
        let (key, timestamp) = Self::split(stored)?;
        Some((Self(key.into()), timestamp))
    }

    /// The same without a copy: the stored key of the newest version, and the timestamp.
    pub fn split(stored: &[u8]) -> Option<(&[u8], Option<Timestamp>)> {
        let encoded = Zone::Transactional.caller_key(stored)?;
        let (key, rest) = stored.split_at_checked(memcomparable::encoded_len(encoded)? + 1)?;
        let timestamp = match rest {
            [] => None,
            _ => Some(Timestamp(!u64::from_be_bytes(rest.try_into().ok()?))),
        };
        Some((key, timestamp))
    }

    /// The stored key of the newest version and of the lock.
    pub fn stored(&self) -> &[u8] {
        &self.0
    }

    /// The stored key of the past version that was committed at `ts`, and of the outcome record of
    /// the transaction that began at `ts`.
    pub fn at(&self, ts: Timestamp) -> Vec<u8> {
        self.at_inline(ts).to_vec()
    }

    /// The same without an allocation, unless the key is long.
    pub(crate) fn at_inline(&self, ts: Timestamp) -> SmallVec<[u8; 64]> {
        let mut stored = SmallVec::with_capacity(self.0.len() + TIMESTAMP_LEN);
        stored.extend_from_slice(&self.0);
        stored.extend_from_slice(&(!ts.0).to_be_bytes());
        stored
    }

    /// The stored key after all records of this key.
    pub fn end(&self) -> Vec<u8> {
        let mut end = self.0.to_vec();
        // The marker at the end of a memcomparable string is never the highest byte.
        if let Some(marker) = end.last_mut() {
            *marker += 1;
        }
        end
    }

    /// The caller's key.
    pub fn caller_key(&self) -> Vec<u8> {
        let encoded = Zone::Transactional.caller_key(&self.0);
        encoded.and_then(memcomparable::decode).expect("a key is made from a caller's key")
    }
}

// The order of keys is that of their stored bytes, so maps of keys can be asked by stored bytes.
impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Escaped(&self.caller_key()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_a_key_are_neighbours_and_later_ones_come_first() {
        let (key, longer) = (Key::new(b"k"), Key::new(b"k\0"));
        let at = |ts| key.at(Timestamp(ts));
        assert!(key.stored() < at(u64::MAX).as_slice());
        assert!(at(u64::MAX) < at(8) && at(8) < at(7) && at(7) < at(0));
        assert!(at(0) < key.end() && key.end().as_slice() <= longer.stored());
    }

    #[test]
    fn stored_keys_are_parsed() {
        let key = Key::new(b"some longer key");
        assert_eq!(Key::parse(key.stored()), Some((key.clone(), None)));
        assert_eq!(Key::parse(&key.at(Timestamp(7))), Some((key.clone(), Some(Timestamp(7)))));
        assert_eq!(key.caller_key(), b"some longer key");
        assert_eq!(Key::parse(&key.at(Timestamp(7))[..key.stored().len() + 3]), None);
        for wrong in [&b""[..], b"x", b"rkey", b"xkey"] {
            assert_eq!(Key::parse(wrong), None, "{wrong:?}");
        }
    }
}
