//! The keys to which a restore is limited.

use crate::range::KeyRange;
use data_encoding::HEXLOWER;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RestorePart {
    Prefix(Vec<u8>),
    Range(KeyRange),
}

impl RestorePart {
    /// The keys of a part, or else all keys.
    pub(super) fn keys(part: Option<&Self>) -> KeyRange {
        match part {
            Some(Self::Prefix(prefix)) => KeyRange::of_prefix(prefix),
            Some(Self::Range(range)) => range.clone(),
            None => KeyRange::default(),
        }
    }

    /// The options of `pinion restore` that ask for it.
    pub(super) fn arguments(&self) -> String {
        match self {
            Self::Prefix(prefix) => format!("--hex --prefix={}", hex(prefix)),
            Self::Range(it) => format!("--hex --start={} --end={}", hex(&it.start), hex(&it.end)),
        }
    }

    /// Reads what [`Display`](fmt::Display) has written.
    pub(super) fn of_word(word: &str) -> Option<Self> {
        match word.split_once('-')? {
            ("prefix", digits) => Some(Self::Prefix(from_hex(digits)?)),
            ("range", bounds) => {
                let (start, end) = bounds.split_once('-')?;
                Some(Self::Range(KeyRange { start: from_hex(start)?, end: from_hex(end)? }))
            }
            _ => None,
        }
    }
}

/// The word in the record of an unfinished restore: `prefix-HEX` or `range-HEX-HEX`.
impl fmt::Display for RestorePart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prefix(prefix) => write!(f, "prefix-{}", hex(prefix)),
            Self::Range(range) => write!(f, "range-{}-{}", hex(&range.start), hex(&range.end)),
        }
    }
}

fn hex(key: &[u8]) -> String {
    HEXLOWER.encode(key)
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    HEXLOWER.decode(digits.as_bytes()).ok()
}
