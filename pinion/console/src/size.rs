//! Sizes as people write them: `512M`, `1.5G`, `2Gi`, `64KiB`, `4096`.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A number of bytes. Written with a suffix `K`, `M`, `G` or `T` (powers of 1024; `Ki`, `KiB` and
/// `KB` mean the same), or none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "toml::Value", into = "String")]
pub struct Size(pub u64);

const SUFFIXES: [(char, u32); 4] = [('T', 40), ('G', 30), ('M', 20), ('K', 10)];

impl Size {
    /// The number of bytes as an index into memory.
    pub fn bytes(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let refused = || {
            format!(
                "{text:?} is not a size: write a number of bytes, or one with K, M, G or T (512M, \
                 1.5G)"
            )
        };
        let upper = text.trim().replace('_', "").to_ascii_uppercase();
        let number = upper.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let shift = match upper[number.len()..].split_at_checked(1) {
            None | Some(("B", "")) => 0,
            Some((letter, "" | "I" | "B" | "IB")) => {
                SUFFIXES.iter().find(|(name, _)| letter.starts_with(*name)).ok_or_else(refused)?.1
            }
            Some(_) => return Err(refused()),
        };
        scaled(number.trim_end(), shift).map(Self).ok_or_else(refused)
    }
}

/// A decimal number times `2^shift`, rounded down. A fraction needs a unit: `1.000` may mean 1000.
fn scaled(number: &str, shift: u32) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if !fraction.bytes().all(|digit| shift > 0 && digit.is_ascii_digit()) {
        return None;
    }
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(1 << shift)? / divisor).try_into().ok()
}

impl TryFrom<toml::Value> for Size {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        match value {
            toml::Value::String(text) => text.parse(),
            toml::Value::Float(number) => number.to_string().parse(),
            other => other.to_string().parse(),
        }
    }
}

impl From<Size> for String {
    fn from(size: Size) -> Self {
        size.to_string()
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (letter, shift) in SUFFIXES {
            if self.0 > 0 && self.0.is_multiple_of(1 << shift) {
                return write!(f, "{}{letter}", self.0 >> shift);
            }
        }
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_and_print_alike() {
        for (text, bytes) in [
            ("512M", 512 << 20),
            ("4096", 4096),
            ("1GiB", 1 << 30),
            ("3kb", 3072),
            ("0", 0),
            ("1.5G", 3 << 29),
            ("2Gi", 2 << 30),
            (" .5 mib ", 1 << 19),
            ("0.1K", 102),
            ("1_000B", 1000),
        ] {
            let size: Size = text.parse().unwrap();
            assert_eq!(size, Size(bytes), "{text}");
            assert_eq!(size.to_string().parse::<Size>().unwrap(), size);
        }
        assert_eq!(Size(512 << 20).to_string(), "512M");
    }

    #[test]
    fn what_is_no_size_is_refused() {
        for text in ["", "M", "5X", "-1", "1,5G", "1.000", ".G", "1.2.3G", "99999999999999T", "5MM"]
        {
            assert!(text.parse::<Size>().is_err(), "{text}");
        }
    }
}
