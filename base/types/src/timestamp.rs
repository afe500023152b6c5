//! Timestamps of transactions.

use std::fmt;

/// A point in the order of all transactions: milliseconds since the Unix epoch in the upper 46
/// bits, and in the lower 18 a number that orders the timestamps of one millisecond.
///
/// The timestamp oracle issues them, each larger than all before. 0 is before every transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Bits of the part that orders the timestamps of one millisecond.
    pub const LOGICAL_BITS: u32 = 18;
    /// Before every transaction.
    pub const ZERO: Self = Self(0);
    /// After every transaction.
    pub const MAX: Self = Self(u64::MAX);

    /// The first timestamp of a millisecond of the oracle's time.
    pub const fn from_ms(physical_ms: u64) -> Self {
        Self(physical_ms << Self::LOGICAL_BITS)
    }

    /// The oracle's time, in milliseconds. It is [no date](crate::time).
    pub const fn physical_ms(self) -> u64 {
        self.0 >> Self::LOGICAL_BITS
    }

    /// The index among the timestamps of its millisecond.
    pub const fn logical(self) -> u64 {
        self.0 & ((1 << Self::LOGICAL_BITS) - 1)
    }

    /// The timestamp after this one; the last one stays.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The timestamp so many milliseconds later, or the last one.
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1 << Self::LOGICAL_BITS)))
    }

    /// The timestamp so many milliseconds earlier, or the first one.
    #[must_use]
    pub const fn minus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms.saturating_mul(1 << Self::LOGICAL_BITS)))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<u64> for Timestamp {
    fn from(value: u64) -> Self {
        Self(value)
    }
}

/// Consecutive timestamps that the oracle has issued, and the safe points of that moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Issued {
    /// The first of them.
    pub first: Timestamp,
    /// Transactions that began before it are refused.
    pub txn_safe_point: Timestamp,
    /// Snapshots below it are no longer served.
    pub gc_safe_point: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_millisecond_has_space_for_262_144_timestamps() {
        let first = Timestamp::from_ms(1_700_000_000_000);
        assert_eq!((first.physical_ms(), first.logical()), (1_700_000_000_000, 0));
        let last = Timestamp(first.0 + (1 << 18) - 1);
        assert_eq!((last.physical_ms(), last.logical()), (1_700_000_000_000, 262_143));
        assert_eq!(last.next(), Timestamp::from_ms(1_700_000_000_001));
        assert_eq!(last.next().minus_ms(1), first);
        assert_eq!(Timestamp::from_ms(3).minus_ms(4), Timestamp::ZERO);
        assert_eq!(first.plus_ms(1), last.next());
        assert_eq!(
            (first.plus_ms(u64::MAX), first.minus_ms(u64::MAX)),
            (Timestamp::MAX, Timestamp::ZERO)
        );
        assert_eq!(Timestamp::MAX.next(), Timestamp::MAX);
    }
}
