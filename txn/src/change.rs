//! What a transaction wants to do to keys, and on which conditions.

use crate::Key;
use crate::record::{LockKind, Version};
use bytes::{Bytes, BytesMut};
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::ops::Deref;

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mutation {
    /// The key.
    pub key: Key,
    /// What happens to it.
    pub change: Change,
    /// What must hold of its newest version, or nothing is done.
    pub condition: Option<Condition>,
}

impl Mutation {
    /// A change without a condition.
    pub fn new(key: Key, change: Change) -> Self {
        Self { key, change, condition: None }
    }

    /// The timestamp that its condition names, if any.
    pub(crate) fn condition_ts(&self) -> Option<Timestamp> {
        match self.condition {
            Some(Condition::UnchangedSince(ts)) => Some(ts),
            _ => None,
        }
    }

    /// The mutations in the order of their keys, each key once. Of several changes of a key the
    /// last one counts.
    ///
    /// # Errors
    /// If a key is named more than once and one of its mutations has a condition or is a check: it
    /// would be unclear which state the condition is about.
    pub fn normalized(mutations: Vec<Self>) -> Result<Vec<Self>, TxnRefusal> {
        if mutations.is_sorted_by(|a, b| a.key < b.key) {
            return Ok(mutations);
        }
        let mut mutations = mutations;
        mutations.sort_by(|a, b| a.key.cmp(&b.key));
        let is_plain = |there: &Self| there.condition.is_none() && there.change != Change::Check;
        let given = mutations.len();
        let mut unique: Vec<Self> = Vec::with_capacity(given);
        for mutation in mutations {
            match unique.last_mut().filter(|last| last.key == mutation.key) {
                None => unique.push(mutation),
                Some(last) if is_plain(last) && is_plain(&mutation) => *last = mutation,
                Some(_) => {
                    let text = format!("key {:?} is named twice, with a condition", mutation.key);
                    return Err(Refusal::invalid(text).into());
                }
            }
        }
        // The values that are left must not keep the memory of the others in a `ValueBuffer`.
        if unique.len() < given {
            for Self { change, .. } in &mut unique {
                if let Change::Put(value) = change {
                    *value = Bytes::copy_from_slice(value);
                }
            }
        }
        Ok(unique)
    }
}

/// What happens to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// It gets this value.
    Put(Bytes),
    /// It has no value any more.
    Delete,
    /// It stays as it is, and nobody else changes it before the transaction commits. If that
    /// changes other keys, writers of this one with an older snapshot get a conflict.
    Check,
}

impl Change {
    pub(crate) fn lock_kind(&self) -> LockKind {
        match self {
            Self::Put(_) => LockKind::Put,
            Self::Delete => LockKind::Delete,
            Self::Check => LockKind::Check,
        }
    }

    /// The value that the key gets.
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Put(value) => Some(value),
            Self::Delete | Self::Check => None,
        }
    }
}

/// Memory for the values of many changes. Small values share an allocation, and lie side by side.
#[derive(Default)]
pub struct ValueBuffer(BytesMut);

impl ValueBuffer {
    /// Bytes of an allocation at most. One value keeps the whole allocation alive.
    const SHARED_BYTES_MAX: usize = 8 << 10;
    /// Bytes of a value that shares its allocation at most.
    const SMALL_BYTES_MAX: usize = 512;

    /// A copy of `value`. About `more` values of its size are expected to follow.
    pub fn copy(&mut self, value: &[u8], more: usize) -> Bytes {
        let fits = value.len() <= self.0.capacity();
        if (more == 0 && !fits) || !(1..=Self::SMALL_BYTES_MAX).contains(&value.len()) {
            return Bytes::copy_from_slice(value);
        }
        if !fits {
            let expected = value.len().saturating_mul(more.saturating_add(1));
            self.0 = BytesMut::with_capacity(expected.min(Self::SHARED_BYTES_MAX));
        }
        self.0.extend_from_slice(value);
        self.0.split().freeze()
    }
}

/// What must hold of a key's newest version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The key has a value.
    Exists,
    /// The key has no value.
    Absent,
    /// The key has this value.
    Equals(Bytes),
    /// The key was not changed after this timestamp. Where it has no version, it may have had one
    /// that was deleted and removed: this holds then only of 0, or of a timestamp that is not below
    /// the GC safe point.
    UnchangedSince(Timestamp),
}

impl Condition {
    /// Whether it holds. Deletes up to `gc_safe_point` may have been removed.
    pub fn holds<V: Deref<Target = [u8]>>(
        &self,
        newest: Option<&Version<V>>,
        gc_safe_point: Timestamp,
    ) -> bool {
        let len = newest.and_then(Version::value_len);
        match self {
            Self::Exists => len.is_some(),
            Self::Absent => len.is_none(),
            Self::Equals(expected) => {
                len == Some(expected.len()) && newest.and_then(Version::value) == Some(expected)
            }
            Self::UnchangedSince(ts) => match newest {
                Some(version) => version.commit_ts <= *ts,
                None => *ts == Timestamp::ZERO || *ts >= gc_safe_point,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &[u8], value: &'static [u8]) -> Mutation {
        Mutation::new(Key::new(key), Change::Put(Bytes::from_static(value)))
    }

    #[test]
    fn the_last_change_of_a_key_counts() {
        let delete = Mutation::new(Key::new(b"b"), Change::Delete);
        let given = vec![put(b"b", b"1"), put(b"a", b"2"), delete.clone(), put(b"b", b"3")];
        let normalized = Mutation::normalized(given).unwrap();
        assert_eq!(normalized, [put(b"a", b"2"), put(b"b", b"3")]);
        assert_eq!(Mutation::normalized(vec![put(b"b", b"1"), delete.clone()]).unwrap(), [delete]);
    }

    #[test]
    fn values_of_any_size_are_copied_and_small_ones_are_neighbours() {
        let mut buffer = ValueBuffer::default();
        let given = [100, 100, 0, 513, 100, 20_000, 512, 1].map(|len| vec![7; len]);
        let copies = given.each_ref().map(|value| buffer.copy(value, 2));
        assert_eq!(copies, given);
        assert_eq!(copies[0].as_ptr_range().end, copies[1].as_ptr());
    }

    #[test]
    fn a_value_does_not_keep_the_memory_of_changes_that_do_not_count() {
        let mut buffer = ValueBuffer::default();
        let given = [1, 0].map(|more| Change::Put(buffer.copy(b"value", more)));
        let given = given.map(|change| Mutation::new(Key::new(b"a"), change));
        let normalized = Mutation::normalized(given.to_vec()).unwrap();
        assert!(matches!(&normalized[0].change, Change::Put(value) if value.is_unique()));
    }

    #[test]
    fn a_key_without_a_version_may_have_been_changed() {
        let holds = |ts| Condition::UnchangedSince(ts).holds::<Bytes>(None, Timestamp(5));
        assert_eq!([0, 4, 5].map(|ts| holds(Timestamp(ts))), [true, false, true]);
    }

    #[test]
    fn a_key_with_a_condition_is_named_once() {
        let check = Mutation::new(Key::new(b"a"), Change::Check);
        let conditional = Mutation { condition: Some(Condition::Absent), ..put(b"a", b"1") };
        for other in [check, conditional] {
            for pair in [[put(b"a", b"2"), other.clone()], [other.clone(), put(b"a", b"2")]] {
                let refusal = Mutation::normalized(pair.to_vec()).unwrap_err();
                assert!(refusal.to_string().contains("named twice"), "{refusal}");
            }
        }
    }
}
