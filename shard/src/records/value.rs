//! The envelope of a raw value. The tree stores one or nine bytes before the caller's value:
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 1 | 0: the value never expires; 1: it does |
//! | 1 | 8, only after a 1 | expiry: milliseconds since the Unix epoch, little-endian |
//! | 1 or 9 | rest | the caller's value |
//!
//! Only the region's stamp decides whether a value has expired; it is a time that never goes back
//! (`stamp.rs`).

use pinion_types::{ClusterTime, RegionStamp};
use std::time::Duration;

const LASTING: u8 = 0;
const EXPIRING: u8 = 1;

/// The most that an envelope adds, in bytes.
pub(crate) const ENVELOPE_BYTES_MAX: usize = 9;

/// A decoded envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    /// When the value expires; `None` for never.
    pub expiry: Option<RegionStamp>,
    /// Where the caller's value begins.
    pub value_offset: usize,
}

impl Opened {
    /// Whether the value has expired for a read at `stamp`.
    pub fn is_expired(self, stamp: RegionStamp) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= stamp)
    }

    /// The cluster's time at which the value expires, if the region's stamp has this lead.
    pub fn date_of_expiry(self, lead: Duration) -> Option<ClusterTime> {
        self.expiry.map(|expiry| expiry.date(lead))
    }
}

/// The envelope of a value that expires at this time, or never.
pub fn envelope(expiry: Option<RegionStamp>) -> Envelope {
    let mut bytes = [LASTING; ENVELOPE_BYTES_MAX];
    if let Some(expiry) = expiry {
        bytes[0] = EXPIRING;
        bytes[1..].copy_from_slice(&expiry.ms().to_le_bytes());
        return Envelope { bytes, len: ENVELOPE_BYTES_MAX };
    }
    Envelope { bytes, len: 1 }
}

/// The bytes before a value.
pub struct Envelope {
    bytes: [u8; ENVELOPE_BYTES_MAX],
    len: usize,
}

impl std::ops::Deref for Envelope {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Decodes an envelope. `None` if these bytes are not one.
pub fn open(stored: &[u8]) -> Option<Opened> {
    match stored.split_first()? {
        (&LASTING, _) => Some(Opened { expiry: None, value_offset: 1 }),
        (&EXPIRING, rest) => {
            let expiry = rest.first_chunk::<8>()?;
            Some(Opened {
                expiry: Some(RegionStamp::from_ms(u64::from_le_bytes(*expiry))),
                value_offset: 9,
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_opens_to_what_was_sealed() {
        for expiry in [None, Some(0), Some(u64::MAX)].map(|ms| ms.map(RegionStamp::from_ms)) {
            let stored = [&envelope(expiry)[..], b"value"].concat();
            let opened = open(&stored).unwrap();
            assert_eq!(opened.expiry, expiry);
            assert_eq!(&stored[opened.value_offset..], b"value");
        }
    }

    #[test]
    fn what_is_no_envelope_is_refused() {
        assert_eq!(open(b""), None);
        assert_eq!(open(&[2, 0]), None);
        assert_eq!(open(&[EXPIRING, 1, 2, 3]), None);
    }

    #[test]
    fn a_value_is_gone_from_its_expiry_on() {
        let opened = Opened { expiry: Some(RegionStamp::from_ms(10)), value_offset: 9 };
        assert!(
            !opened.is_expired(RegionStamp::from_ms(9))
                && opened.is_expired(RegionStamp::from_ms(10))
        );
    }
}
