//! A version of a key.
//!
//! | offset | bytes | newest version | past version |
//! | --- | --- | --- | --- |
//! | 0 | 1 | kind: 1 put, 2 delete | the same |
//! | 1 | 8 | start_ts; 0 for a change outside of transactions | the same |
//! | 9 | 8 | commit_ts | end_ts: the commit_ts of the version that replaced it |
//! | 17 | 1 | of a put: the form, 0 or 1 | the same |
//! | 18 | rest | of a put: the value; in form 1 a reference to its record | the same |

use super::{DELETE, FORM_APART, FORM_INLINE, PUT, Parts, RecordError};
use crate::value::{Stored, ValueRef};
use pinion_types::Timestamp;
use smallvec::SmallVec;
use std::ops::Deref;

const NEWEST: &str = "newest version";
const PAST: &str = "past version";
/// Bytes before the form.
const HEAD_LEN: usize = 17;

/// A version of a key, with the bytes that it was read from.
#[derive(Clone, Debug)]
pub struct Version<V> {
    /// The transaction that wrote it; 0 for a change outside of transactions.
    pub start_ts: Timestamp,
    /// From this timestamp on it is visible.
    pub commit_ts: Timestamp,
    /// From this timestamp on it is not; `MAX` for the newest version.
    pub end_ts: Timestamp,
    /// Whether the key has no value from `commit_ts` on.
    pub is_delete: bool,
    reference: Option<ValueRef>,
    /// Whether `record` is the value record that `reference` names.
    is_loaded: bool,
    record: V,
}

impl<V: Deref<Target = [u8]>> Version<V> {
    /// Decodes a key's newest version.
    pub fn newest(record: V) -> Result<Self, RecordError> {
        let (is_delete, start_ts, commit_ts, reference) = decode(NEWEST, &record)?;
        let end_ts = Timestamp::MAX;
        Ok(Self { start_ts, commit_ts, end_ts, is_delete, reference, is_loaded: false, record })
    }

    /// Decodes a past version. Its `commit_ts` is in its stored key.
    pub fn past(commit_ts: Timestamp, record: V) -> Result<Self, RecordError> {
        let (is_delete, start_ts, end_ts, reference) = decode(PAST, &record)?;
        Ok(Self { start_ts, commit_ts, end_ts, is_delete, reference, is_loaded: false, record })
    }

    /// A newest version whose value has a record of its own, with that value.
    pub(crate) fn loaded(
        start_ts: Timestamp,
        commit_ts: Timestamp,
        reference: ValueRef,
        record: V,
    ) -> Self {
        let (end_ts, reference) = (Timestamp::MAX, Some(reference));
        Self { start_ts, commit_ts, end_ts, is_delete: false, reference, is_loaded: true, record }
    }

    /// The key's value in this version.
    ///
    /// # Panics
    /// If the value has a record of its own that was not read. The functions of
    /// [`read`](crate::read) return versions with their values.
    pub fn value(&self) -> Option<&[u8]> {
        assert!(self.unread().is_none(), "the version's value record was not read");
        let from = if self.is_loaded { 0 } else { HEAD_LEN + 1 };
        if self.is_delete { None } else { self.record.get(from..) }
    }

    /// The value as the version's record has it; `None` for a delete.
    pub fn stored(&self) -> Option<Stored<'_>> {
        self.reference.map(Stored::Apart).or_else(|| self.value().map(Stored::Inline))
    }

    /// The value record that has to be read before [`Self::value`].
    pub fn unread(&self) -> Option<ValueRef> {
        self.reference.filter(|_| !self.is_loaded)
    }

    /// Bytes of the value, whether or not it was read; `None` for a delete.
    pub(crate) fn value_len(&self) -> Option<usize> {
        self.stored().map(Stored::byte_len)
    }

    /// Takes the value record that [`Self::unread`] names.
    pub(crate) fn load(&mut self, value: V) {
        (self.record, self.is_loaded) = (value, true);
    }
}

fn decode(
    record: &'static str,
    bytes: &[u8],
) -> Result<(bool, Timestamp, Timestamp, Option<ValueRef>), RecordError> {
    let mut parts = Parts::new(record, bytes);
    let is_delete = match parts.byte()? {
        PUT => false,
        DELETE => true,
        kind => return Err(parts.unknown_kind(kind)),
    };
    let (start_ts, other_ts) = (parts.timestamp()?, parts.timestamp()?);
    let reference = match is_delete {
        true => parts.end().map(|()| None)?,
        false => parts.form()?,
    };
    Ok((is_delete, start_ts, other_ts, reference))
}

/// A version that is to be written.
#[derive(Clone, Copy, Debug)]
pub struct NewVersion<'a> {
    /// The transaction; 0 for a change outside of transactions.
    pub start_ts: Timestamp,
    /// `commit_ts` of a newest version, `end_ts` of a past one.
    pub other_ts: Timestamp,
    /// The value; `None` for a delete.
    pub value: Option<&'a [u8]>,
}

impl NewVersion<'_> {
    /// What stands before the value, or is the whole record of a delete.
    pub fn head(&self) -> impl Deref<Target = [u8]> + use<> {
        Self::head_of(self.start_ts, self.other_ts, self.value.map(Stored::Inline))
    }

    /// The same for a value in either form. With a reference it is the whole record.
    pub(crate) fn head_of(
        start_ts: Timestamp,
        other_ts: Timestamp,
        value: Option<Stored<'_>>,
    ) -> SmallVec<u8, 32> {
        let mut head = SmallVec::<u8, 32>::new();
        head.push(if value.is_some() { PUT } else { DELETE });
        head.extend_from_slice_copy(&start_ts.0.to_le_bytes());
        head.extend_from_slice_copy(&other_ts.0.to_le_bytes());
        match value {
            None => {}
            Some(Stored::Inline(_)) => head.push(FORM_INLINE),
            Some(Stored::Apart(reference)) => {
                head.push(FORM_APART);
                head.extend_from_slice_copy(reference.as_bytes());
            }
        }
        head
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(value: Option<&[u8]>) -> Vec<u8> {
        let new = NewVersion { start_ts: Timestamp(7), other_ts: Timestamp(9), value };
        [&new.head(), value.unwrap_or_default()].concat()
    }

    #[test]
    fn versions_are_as_their_table_says() {
        let put = record(Some(b"v"));
        assert_eq!(
            put,
            [&[1, 7, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0][..], b"v"].concat()
        );
        let newest = Version::newest(put.clone()).unwrap();
        assert_eq!(
            (newest.start_ts.0, newest.commit_ts.0, newest.value()),
            (7, 9, Some(&b"v"[..]))
        );
        let past = Version::past(Timestamp(8), put).unwrap();
        assert_eq!((past.start_ts.0, past.commit_ts.0, past.end_ts.0), (7, 8, 9));
        let delete = Version::newest(record(None)).unwrap();
        assert_eq!((delete.is_delete, delete.value()), (true, None));
        assert_eq!(Version::newest(record(Some(b""))).unwrap().value(), Some(&b""[..]));
    }

    #[test]
    fn what_is_no_version_is_refused() {
        let put = record(Some(b"v"));
        let kind = RecordError::Kind { record: NEWEST, kind: 3 };
        assert_eq!(Version::newest([&[3], &put[1..]].concat()).unwrap_err(), kind);
        let mut later = put.clone();
        later[17] = 1;
        let form = RecordError::Form { record: NEWEST, byte: 1 };
        assert_eq!(Version::newest(later).unwrap_err(), form);
        for len in 0..18 {
            let short = Version::newest(put[..len].to_vec()).unwrap_err();
            assert_eq!(short, RecordError::Length(NEWEST), "{len}");
        }
        let long = [record(None), vec![0]].concat();
        assert_eq!(Version::past(Timestamp(1), long).unwrap_err(), RecordError::Length(PAST));
    }
}
