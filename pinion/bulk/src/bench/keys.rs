//! The keys of records. Unless they are ordered, neighbours in number are far apart.
//!
//! | workload | key |
//! | --- | --- |
//! | with sets | see `script::sets` |
//! | with deletes or times to live | `user~`, up to 10 digits of base 64, and padding |
//! | with ordered keys, or other sizes than 20 bytes | the same after `user^` |
//! | any other | `user` and 16 hexadecimal digits |
//!
//! The bytes of `--key-prefix` stand before each of these keys, and do not count for its size.
//!
//! So a workload never removes the records of one that keeps them, and a short key is never one
//! that an application is likely to have, such as `user1234`. The digits are salted with the sizes
//! and the order, so two workloads with long keys share all of them or none.

use super::amounts::Amounts;
use super::random::{mix, unmix};
use super::request::Key;
use super::script::Script;
use super::shape::{Kind, Shape};
use super::{length, real};
use anyhow::ensure;
use pinion_console::text::after;
use std::sync::Arc;

/// The digits of base 64, in the order of their bytes.
pub(super) const DIGITS: &[u8; 64] =
    b"-0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz";
const DIGITS_MAX: u64 = 10;
const PREFIX_BYTES: u64 = 5;
/// Inserts for which the keys must have enough digits.
const INSERTS_MAX: u64 = 1 << 32;
/// Quantiles of the sizes that make the salt.
const SALT_QUANTILES: u64 = 1024;
/// 2^64 divided by the golden ratio. Its multiples are spread as evenly as can be.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;
/// Its inverse modulo 2^64, and so modulo every smaller power of two.
const GOLDEN_INVERSE: u64 = 0xf1de_83e1_9937_733d;

/// Gives each record one key.
#[derive(Clone, Default)]
pub(super) struct Keys {
    prefix: Vec<u8>,
    form: Form,
}

/// The part of a key after `--key-prefix`.
#[derive(Clone, Default)]
enum Form {
    #[default]
    Usual,
    Sized {
        prefix: &'static [u8],
        digits: u64,
        sizes: Amounts,
        is_ordered: bool,
        salt: u64,
    },
    Sets(Arc<Script>),
}

impl Keys {
    pub(super) fn new(shape: &Shape, records: u64, prefix: &[u8]) -> anyhow::Result<Self> {
        Ok(Self { prefix: prefix.to_vec(), form: Form::new(shape, records)? })
    }

    pub(super) fn key(&self, record: u64) -> Key {
        let key = self.form.key(record);
        if self.prefix.is_empty() { key } else { Key::Other(self.with_prefix(&key)) }
    }

    /// The record that has this key, if any.
    pub(super) fn record_of(&self, key: &[u8]) -> Option<u64> {
        self.form.record_of(key.strip_prefix(self.prefix.as_slice())?)
    }

    /// The number of records that have different keys, without counters.
    pub(super) fn capacity(&self) -> u64 {
        match self.form {
            Form::Usual | Form::Sets(_) => 1 << 63,
            Form::Sized { digits, .. } => 1 << (6 * digits),
        }
    }

    /// The start and the end of the range that has all keys.
    pub(super) fn range(&self) -> (Vec<u8>, Vec<u8>) {
        let start = match &self.form {
            Form::Usual => return (self.with_prefix(b"user0"), self.with_prefix(b"userg")),
            Form::Sized { prefix, .. } => self.with_prefix(prefix),
            Form::Sets(script) => self.with_prefix(script.sets.prefix().as_bytes()),
        };
        let end = after(&start).unwrap_or_default();
        (start, end)
    }

    /// Puts `--key-prefix` before a key.
    pub(super) fn with_prefix(&self, key: &[u8]) -> Vec<u8> {
        [self.prefix.as_slice(), key].concat()
    }
}

impl Form {
    fn new(shape: &Shape, records: u64) -> anyhow::Result<Self> {
        if let Some(script) = &shape.script {
            return Ok(Self::Sets(script.clone()));
        }
        let removes = shape.removes();
        let (sizes, is_ordered) = (shape.key_size.clone(), shape.has_ordered_keys);
        if !removes && !is_ordered && sizes == Shape::default().key_size {
            return Ok(Self::Usual);
        }
        let (inserts, more) =
            if shape.has(&[Kind::Insert]) { (INSERTS_MAX, " and inserts") } else { (0, "") };
        let last = records.saturating_add(inserts).max(2) - 1;
        let needed = PREFIX_BYTES + u64::from(last.ilog(64) + 1);
        ensure!(
            sizes.min() >= needed,
            "{records} records{more} need keys of at least {needed} bytes"
        );
        let digits = (sizes.min() - PREFIX_BYTES).min(DIGITS_MAX);
        let quantiles = (1..SALT_QUANTILES).map(|at| sizes.at(real(at) / real(SALT_QUANTILES)));
        let traits = quantiles.chain([sizes.min(), sizes.max()]);
        let salt = traits.fold(u64::from(is_ordered), |salt, size| mix(salt ^ size));
        Ok(Self::Sized {
            prefix: if removes { b"user~" } else { b"user^" },
            digits,
            sizes,
            is_ordered,
            // Ordered keys keep their low bits.
            salt: if is_ordered { salt.wrapping_mul(INSERTS_MAX) } else { salt },
        })
    }

    fn key(&self, record: u64) -> Key {
        if let Self::Sets(script) = self {
            return Key::Other(script.sets.key(record).into_bytes());
        }
        let Self::Sized { prefix, digits, sizes, is_ordered, salt } = self else {
            let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
            let digits = mix(record).to_be_bytes().map(|byte| [digit(byte >> 4), digit(byte & 15)]);
            let mut key = *b"user0000000000000000";
            key[4..].copy_from_slice(digits.as_flattened());
            return Key::Usual(key);
        };
        let scattered = record.wrapping_mul(GOLDEN);
        // The sizes of the first records, which are the most popular ones, surround the median.
        let size = length(sizes.at(real((scattered ^ (1 << 63)) >> 11) / real(1 << 53)));
        let number = salt ^ if *is_ordered { record } else { scattered };
        let mut key = Vec::with_capacity(size);
        key.extend_from_slice(prefix);
        key.extend((0..*digits).rev().map(|digit| DIGITS[length((number >> (6 * digit)) & 63)]));
        key.resize(size, b'.');
        Key::Other(key)
    }

    fn record_of(&self, key: &[u8]) -> Option<u64> {
        let record = match self {
            Self::Sets(script) => script.sets.record_of(key)?,
            Self::Usual => {
                let digits = str::from_utf8(key.strip_prefix(b"user")?).ok()?;
                unmix(u64::from_str_radix(digits, 16).ok()?)
            }
            Self::Sized { prefix, digits, is_ordered, salt, .. } => {
                let mut text = key.strip_prefix(*prefix)?.iter().take(length(*digits));
                let number = text.try_fold(0_u64, |number, digit| {
                    Some(number * 64 + DIGITS.binary_search(digit).ok()? as u64)
                })?;
                let factor = if *is_ordered { 1 } else { GOLDEN_INVERSE };
                (number ^ salt).wrapping_mul(factor) % (1 << (6 * digits))
            }
        };
        (*self.key(record) == *key).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_any_size_name_their_records() {
        for (min, max, is_ordered) in
            [(7, 7, false), (18, 18, true), (9, 90, false), (72, 72, false)]
        {
            let mut shape = Shape::default();
            (shape.key_size, shape.has_ordered_keys) = (Amounts::uniform(min, max), is_ordered);
            let keys = Keys::new(&shape, 4096, b"app/").unwrap();
            let all: Vec<_> = (0..4096).map(|record| keys.key(record).to_vec()).collect();
            assert!(all.iter().map(|key| keys.record_of(key).unwrap()).eq(0..4096));
            let size = |key: &Vec<u8>| key.strip_prefix(b"app/").unwrap().len() as u64;
            assert!(all.iter().map(size).all(|size| (min..=max).contains(&size)));
            assert!(all.iter().all(|key| (keys.range().0..keys.range().1).contains(key)));
            assert_eq!(all.is_sorted(), is_ordered);
            assert_eq!(Keys::new(&shape, 4097, b"").is_ok(), min > 7);
        }
    }

    #[test]
    fn workloads_with_other_sizes_or_another_order_share_no_key() {
        let mut all = std::collections::BTreeSet::new();
        for (max, is_ordered) in [(60, false), (61, false), (60, true), (61, true)] {
            let mut shape = Shape::default();
            (shape.key_size, shape.has_ordered_keys) = (Amounts::uniform(18, max), is_ordered);
            let keys = Keys::new(&shape, 1000, b"").unwrap();
            assert!((0..1000).all(|record| all.insert(keys.key(record).to_vec())));
        }
    }
}
