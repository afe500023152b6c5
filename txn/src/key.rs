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
//! | outcome record of the last committed check | `lock` | `x U !0` |
//! | value record | `default` | `x U !0 reference` |
//! | end record | `lock` | `x U !0 reference` |
//!
//! `!ts` is a timestamp with all bits inverted, big-endian: later timestamps sort first.

use pinion_types::key::{Escaped, Zone};
use pinion_types::{Timestamp, memcomparable};
use smallvec::SmallVec;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// Bytes that a timestamp adds to a stored key.
const TIMESTAMP_LEN: usize = 8;

/// Bytes of a stored key that need no allocation, and of the longest caller's key that fits them.
const INLINE_LEN: usize = 38;
const INLINE_CALLER_LEN: usize = 31;

/// A caller's key in its stored form, `x U`. Cheap to clone. Keys are ordered by their bytes.
#[derive(Clone)]
pub struct Key(Repr);

#[derive(Clone)]
enum Repr {
    /// Zeros follow the first `len` bytes.
    Inline {
        len: u8,
        bytes: [u8; INLINE_LEN],
    },
    Shared(Arc<[u8]>),
}

impl Key {
    /// The key of this caller's key.
    pub fn new(caller_key: &[u8]) -> Self {
        let prefix = Zone::Transactional.prefix();
        if caller_key.len() > INLINE_CALLER_LEN {
            return Self::from_stored(
                &[&[prefix], &memcomparable::encode(caller_key)[..]].concat(),
            );
        }
        let (mut bytes, mut len) = ([0; INLINE_LEN], 1);
        bytes[0] = prefix;
        memcomparable::for_each_group(caller_key, |group| {
            bytes[len..len + group.len()].copy_from_slice(group);
            len += group.len();
        });
        Self(Repr::Inline { len: u8::try_from(len).expect("it fits the array"), bytes })
    }

    pub(crate) fn from_stored(stored: &[u8]) -> Self {
        let mut bytes = [0; INLINE_LEN];
        match (bytes.get_mut(..stored.len()), u8::try_from(stored.len())) {
            (Some(target), Ok(len)) => {
                target.copy_from_slice(stored);
                Self(Repr::Inline { len, bytes })
            }
            _ => Self(Repr::Shared(stored.into())),
        }
    }

    /// The key, and the timestamp if there is one, of a record's stored key; `None` if it is none.
    pub fn parse(stored: &[u8]) -> Option<(Self, Option<Timestamp>)> {
        let (key, timestamp) = Self::split(stored)?;
        Some((Self::from_stored(key), timestamp))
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
    #[inline]
    pub fn stored(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Repr::Shared(bytes) => bytes,
        }
    }

    /// The stored key of the past version that was committed at `ts`, and of the outcome record of
    /// the transaction that began at `ts`.
    pub fn at(&self, ts: Timestamp) -> Vec<u8> {
        self.at_inline(ts).to_vec()
    }

    /// The same without an allocation, unless the key is long.
    pub(crate) fn at_inline(&self, ts: Timestamp) -> SmallVec<u8, 64> {
        let mut stored = SmallVec::with_capacity(self.stored().len() + TIMESTAMP_LEN);
        stored.extend_from_slice_copy(self.stored());
        stored.extend_from_slice_copy(&(!ts.0).to_be_bytes());
        stored
    }

    /// The stored key after the past versions of this key, and before its value records.
    pub(crate) fn end_of_past(&self) -> Vec<u8> {
        [&self.at_inline(Timestamp::ZERO)[..], &[0]].concat()
    }

    /// The stored key after all records of this key.
    pub fn end(&self) -> Vec<u8> {
        let mut end = self.stored().to_vec();
        // The marker at the end of a memcomparable string is never the highest byte.
        if let Some(marker) = end.last_mut() {
            *marker += 1;
        }
        end
    }

    /// The caller's key.
    pub fn caller_key(&self) -> Vec<u8> {
        self.caller_key_inline().to_vec()
    }

    /// Bytes of the caller's key.
    #[inline]
    pub fn caller_len(&self) -> usize {
        memcomparable::decoded_len(self.stored().get(1..).unwrap_or_default())
    }

    /// The caller's key without an allocation, unless it is long.
    pub fn caller_key_inline(&self) -> impl Deref<Target = [u8]> + use<> {
        let encoded = Zone::Transactional.caller_key(self.stored()).unwrap_or_default();
        let mut key = SmallVec::<u8, 64>::with_capacity(encoded.len());
        memcomparable::for_each_part(encoded, |part| key.extend_from_slice_copy(part));
        key
    }
}

/// The first 16 bytes of a stored key as a number. A lower number means a lower key.
#[inline]
pub(crate) fn head(stored: &[u8]) -> u128 {
    let mut head = [0; 16];
    let len = stored.len().min(head.len());
    head[..len].copy_from_slice(&stored[..len]);
    u128::from_be_bytes(head)
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // Most keys differ in their first 16 bytes, which compare as a number.
        let head = |key: &Self| match &key.0 {
            Repr::Inline { bytes, .. } => Some(head(bytes)),
            Repr::Shared(_) => None,
        };
        match (head(self), head(other)) {
            (Some(own), Some(others)) if own != others => own.cmp(&others),
            _ => self.stored().cmp(other.stored()),
        }
    }
}

impl PartialOrd for Key {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.stored() == other.stored()
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.stored().hash(state);
    }
}

// The order of keys is that of their stored bytes, so maps of keys can be asked by stored bytes.
impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.stored()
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
    fn short_and_long_keys_are_ordered_like_the_callers_keys() {
        let mut given = Vec::new();
        for len in 0..=INLINE_LEN + 2 {
            for (fill, last) in [(0, 0), (0, 1), (0xff, 0), (0xff, 0xff)] {
                given.push([vec![fill; len], vec![last]].concat());
            }
        }
        for a in &given {
            assert_eq!(&Key::new(a).caller_key(), a);
            for b in &given {
                assert_eq!(Key::new(a).cmp(&Key::new(b)), a.cmp(b), "{a:?} and {b:?}");
                assert_eq!(Key::new(a) == Key::new(b), a == b, "{a:?} and {b:?}");
            }
        }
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
