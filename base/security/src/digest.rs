//! SHA-256, for the fingerprints of certificates and the hashes of tokens.

use crate::Error;
use std::fmt;
use std::str::FromStr;

/// A SHA-256 hash. It is written in hexadecimal.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// The hash of some bytes.
    pub fn of(bytes: &[u8]) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
        Self(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// The first 8 bytes. They name a token, and may be shown.
    pub fn id(&self) -> u64 {
        u64::from_be_bytes(*self.0.first_chunk().expect("there are 32 bytes"))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}…", self.id())
    }
}

impl FromStr for Digest {
    type Err = Error;

    /// Also reads the form with colons that OpenSSL prints.
    fn from_str(text: &str) -> Result<Self, Error> {
        let digits = text.chars().filter(|it| *it != ':');
        let digits = digits.map(|it| u8::try_from(it.to_digit(16)?).ok());
        let digits: Option<[u8; 64]> =
            digits.collect::<Option<Vec<_>>>().and_then(|all| all.try_into().ok());
        let wrong =
            || Error::Invalid("the id of a certificate has 64 hexadecimal digits".to_owned());
        let digits = digits.ok_or_else(wrong)?;
        Ok(Self(std::array::from_fn(|at| digits[2 * at] << 4 | digits[2 * at + 1])))
    }
}
