//! A copy of a tree key, which needs no allocation if the key is short.

use std::ops::Deref;

/// Bytes of a short key. With its length and the tag, it fills a cache line.
const SHORT_LEN_MAX: usize = 62;

pub(super) enum OwnKey {
    Short(u8, [u8; SHORT_LEN_MAX]),
    Long(Box<[u8]>),
}

impl OwnKey {
    #[inline]
    pub(super) fn new(key: &[u8]) -> Self {
        let mut bytes = [0; SHORT_LEN_MAX];
        match (u8::try_from(key.len()), bytes.get_mut(..key.len())) {
            (Ok(len), Some(short)) => {
                short.copy_from_slice(key);
                Self::Short(len, bytes)
            }
            _ => Self::Long(key.into()),
        }
    }
}

impl Deref for OwnKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Short(len, bytes) => &bytes[..usize::from(*len)],
            Self::Long(bytes) => bytes,
        }
    }
}
