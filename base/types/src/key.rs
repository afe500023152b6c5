//! Stored keys: a zone byte, then the caller's key.
//!
//! Raw keys, transactional keys and the system's own live in zones of their own, so that they
//! cannot mix. Regions' bounds are stored keys; calls and commands take and print the caller's
//! keys.

use crate::memcomparable;
use std::fmt;

/// A part of the keyspace that one kind of data has for itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Zone {
    /// The system's own: cluster state, timestamps.
    System,
    /// Raw keys.
    #[default]
    Raw,
    /// Transactional keys.
    Transactional,
}

impl Zone {
    /// The byte that every stored key of the zone begins with.
    pub const fn prefix(self) -> u8 {
        match self {
            Self::System => 0,
            Self::Raw => b'r',
            Self::Transactional => b'x',
        }
    }

    /// The stored form of a caller's key in this zone.
    pub fn stored(self, key: &[u8]) -> Vec<u8> {
        let mut stored = Vec::with_capacity(key.len() + 1);
        self.stored_in(key, &mut stored);
        stored
    }

    /// The first stored key of what this zone keeps of a caller's key. Transactional keys are
    /// written so that none begins another.
    pub fn stored_start(self, key: &[u8]) -> Vec<u8> {
        match self {
            Self::Transactional => self.stored(&memcomparable::encode(key)),
            Self::System | Self::Raw => self.stored(key),
        }
    }

    /// [`Self::stored`] in `buffer`, whose content is replaced and whose memory is kept.
    #[inline]
    pub fn stored_in<'a>(self, key: &[u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
        buffer.clear();
        buffer.push(self.prefix());
        buffer.extend_from_slice(key);
        buffer
    }

    /// The first stored key after the zone.
    pub fn end(self) -> [u8; 1] {
        [self.prefix() + 1]
    }

    /// The caller's key of a stored key, or `None` when the key is of another zone.
    pub fn caller_key(self, stored: &[u8]) -> Option<&[u8]> {
        stored.split_first().and_then(|(zone, key)| (*zone == self.prefix()).then_some(key))
    }
}

/// The length of the prefix that two keys share.
pub fn shared_bytes(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// Prints bytes as readable text: printable ASCII as it is, all else as `\xNN`, a backslash as
/// `\\`.
#[derive(Clone, Copy)]
pub struct Escaped<'a>(pub &'a [u8]);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_special = |byte: &u8| !matches!(byte, 0x20..=0x7e) || *byte == b'\\';
        let mut rest = self.0;
        // A write for each printable byte would be most of a scan's time.
        loop {
            let (run, after) =
                rest.split_at(rest.iter().position(is_special).unwrap_or(rest.len()));
            f.write_str(str::from_utf8(run).map_err(|_| fmt::Error)?)?;
            let Some((&byte, after)) = after.split_first() else { return Ok(()) };
            match byte {
                b'\\' => f.write_str("\\\\")?,
                _ => write!(f, "\\x{byte:02x}")?,
            }
            rest = after;
        }
    }
}

impl fmt::Debug for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_keep_order_and_do_not_mix() {
        let stored = Zone::Raw.stored(b"a");
        assert_eq!(stored, b"ra");
        assert!(stored.as_slice() < Zone::Raw.end().as_slice());
        assert_eq!(Zone::Raw.caller_key(&stored), Some(&b"a"[..]));
        assert_eq!(Zone::Transactional.caller_key(&stored), None);
    }

    #[test]
    fn escaped_keys_are_printable() {
        assert_eq!(Escaped(b"a\\\x00\xff").to_string(), "a\\\\\\x00\\xff");
    }
}
