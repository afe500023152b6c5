//! Changes that a region's leader computes from a key's newest value. The caller does not read the
//! key, so others' changes of it are no conflict.
//!
//! Numbers are stored as decimal text of 64 bits with a sign, so that every client can read them.

use crate::{Condition, Key, Mutation};
use bytes::Bytes;
use pinion_types::key::Escaped;
use std::ops::RangeInclusive;

/// How a key's new value follows from its present one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Adds to a number, if the sum is within the bounds. A key without a value counts as 0.
    Add(i64, RangeInclusive<i64>),
    /// Appends bytes. A key without a value counts as empty.
    Append(Bytes),
    /// Keeps the larger of the key's number and this one.
    Max(i64),
    /// Keeps the smaller of the key's number and this one.
    Min(i64),
}

/// Why an [`Operation`] has no result. Keys are the callers' keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ComputeError {
    /// The operation needs a number.
    #[error("the value of key {:?} is not a decimal number of 64 bits", Escaped(.0))]
    NotANumber(Vec<u8>),
    /// The sum would be outside of the addition's bounds, or of 64 bits.
    #[error("key {:?} has {value}, and adding {amount} would leave its bounds", Escaped(.key))]
    OutOfBounds {
        /// The key.
        key: Vec<u8>,
        /// Its number.
        value: i64,
        /// The amount that was to be added.
        amount: i64,
    },
}

/// A change of a key that is given or computed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// The caller gives the change.
    Given(Mutation),
    /// The store computes it, if the condition holds.
    Computed(Key, Operation, Option<Condition>),
}

impl Operation {
    /// Adds to a number.
    pub fn add(amount: i64) -> Self {
        Self::Add(amount, i64::MIN..=i64::MAX)
    }

    /// Adds to a number, and fails if the sum is outside of `bounds`.
    pub fn add_within(amount: i64, bounds: RangeInclusive<i64>) -> Self {
        Self::Add(amount, bounds)
    }

    /// Appends bytes.
    pub fn append(suffix: &[u8]) -> Self {
        Self::Append(Bytes::copy_from_slice(suffix))
    }

    /// Raises a number to at least `number`.
    pub fn max(number: i64) -> Self {
        Self::Max(number)
    }

    /// Lowers a number to at most `number`.
    pub fn min(number: i64) -> Self {
        Self::Min(number)
    }

    /// Bytes of its operand.
    pub fn byte_len(&self) -> usize {
        match self {
            Self::Append(suffix) => suffix.len(),
            Self::Add(..) | Self::Max(_) | Self::Min(_) => size_of::<i64>(),
        }
    }

    fn apply(&self, key: &Key, value: Option<Vec<u8>>) -> Result<Vec<u8>, ComputeError> {
        let parse = |text: &[u8]| str::from_utf8(text).ok()?.parse::<i64>().ok();
        let number = || {
            let not_a_number = || ComputeError::NotANumber(key.caller_key());
            value.as_deref().map(|text| parse(text).ok_or_else(not_a_number)).transpose()
        };
        let result = match *self {
            Self::Append(ref suffix) => {
                let mut value = value.unwrap_or_default();
                value.extend_from_slice(suffix);
                return Ok(value);
            }
            Self::Add(amount, ref bounds) => {
                let value = number()?.unwrap_or(0);
                let sum = value.checked_add(amount).filter(|sum| bounds.contains(sum));
                sum.ok_or_else(|| ComputeError::OutOfBounds {
                    key: key.caller_key(),
                    value,
                    amount,
                })?
            }
            Self::Max(other) => number()?.map_or(other, |number| number.max(other)),
            Self::Min(other) => number()?.map_or(other, |number| number.min(other)),
        };
        Ok(result.to_string().into_bytes())
    }
}

/// The value of a key after `operations`, in their order.
///
/// # Errors
/// Those of the first operation that has no result.
pub fn apply(
    key: &Key,
    value: Option<&[u8]>,
    operations: &[Operation],
) -> Result<Bytes, ComputeError> {
    let mut value = value.map(<[u8]>::to_vec);
    for operation in operations {
        value = Some(operation.apply(key, value)?);
    }
    Ok(value.unwrap_or_default().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(value: Option<&str>, operations: &[Operation]) -> Result<Bytes, ComputeError> {
        apply(&Key::new(b"k"), value.map(str::as_bytes), operations)
    }

    #[test]
    fn operations_apply_in_their_order_and_begin_without_a_value() {
        assert_eq!(result(None, &[Operation::add(-3)]).unwrap(), "-3");
        assert_eq!(result(None, &[Operation::max(-3)]).unwrap(), "-3");
        assert_eq!(result(None, &[Operation::min(3)]).unwrap(), "3");
        assert_eq!(result(None, &[Operation::append(b"\xff")]).unwrap(), &b"\xff"[..]);
        let all = [Operation::add(1), Operation::append(b"0"), Operation::min(75)];
        assert_eq!(result(Some("007"), &all).unwrap(), "75");
        assert_eq!(result(Some("9"), &[Operation::max(10), Operation::max(2)]).unwrap(), "10");
    }

    #[test]
    fn only_decimal_numbers_of_64_bits_are_numbers() {
        for text in ["", " 1", "1\n", "1.0", "0x1", "1e3", "-", "٣", "9223372036854775808"] {
            for operation in [Operation::add(0), Operation::max(0), Operation::min(0)] {
                let refused = result(Some(text), &[operation]);
                assert_eq!(refused, Err(ComputeError::NotANumber(b"k".into())), "{text:?}");
            }
        }
    }

    #[test]
    fn a_sum_stays_within_its_bounds_and_does_not_wrap() {
        let take = |amount| [Operation::add_within(amount, 0..=10)];
        assert_eq!(result(Some("3"), &take(-3)).unwrap(), "0");
        let beyond = |value, amount| ComputeError::OutOfBounds { key: b"k".into(), value, amount };
        assert_eq!(result(Some("3"), &take(-4)), Err(beyond(3, -4)));
        assert_eq!(result(None, &take(11)), Err(beyond(0, 11)));
        let largest = i64::MAX.to_string();
        assert_eq!(result(Some(&largest), &[Operation::add(1)]), Err(beyond(i64::MAX, 1)));
    }
}
