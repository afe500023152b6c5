//! Tokens. Each is 256 random bits, so a fast hash protects it, and guessing is of no use.

use crate::{Digest, Error};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::rand::{SecureRandom as _, SystemRandom};
use std::fmt;
use std::str::FromStr;

const USER_PREFIX: &str = "pinion_";
const JOIN_PREFIX: &str = "pinion-join_";

/// The text of a token. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

/// What a new store needs to get its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// It proves the new store to the cluster.
    pub secret: Secret,
    /// The fingerprint of the cluster's authority. It proves the cluster to the new store.
    pub authority: Digest,
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("Linux has random numbers");
    bytes
}

impl Secret {
    /// A new token for a user.
    pub fn generate() -> Self {
        Self(format!("{USER_PREFIX}{}", BASE64.encode(random::<32>())))
    }

    /// A token as a user has given it. Space around it does not count.
    pub fn new(text: &str) -> Self {
        Self(text.trim_start_matches('\u{feff}').trim().to_owned())
    }

    /// The text, for whoever is to have it.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// What the cluster keeps of it.
    pub fn hash(&self) -> Digest {
        Digest::of(self.0.as_bytes())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl JoinToken {
    /// A new token for the cluster of this authority.
    pub fn generate(authority: Digest) -> Self {
        let bytes = [random::<32>(), authority.0].concat();
        Self { secret: Secret(format!("{JOIN_PREFIX}{}", BASE64.encode(bytes))), authority }
    }
}

impl FromStr for JoinToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let secret = Secret::new(text);
        let bytes = secret.0.strip_prefix(JOIN_PREFIX).and_then(|rest| BASE64.decode(rest).ok());
        match bytes.and_then(|bytes| bytes.get(32..)?.try_into().ok()) {
            Some(authority) => Ok(Self { secret, authority: Digest(authority) }),
            None => Err(Error::Invalid(
                "this is no join token, or it is cut short: `pinion token create --join` makes one"
                    .to_owned(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_token_reads_back_and_a_cut_one_does_not() {
        let token = JoinToken::generate(Digest::of(b"authority"));
        let text = token.secret.reveal();
        assert_eq!(format!("{text}\r\n").parse::<JoinToken>().unwrap(), token);
        assert!((0..text.len()).all(|length| text[..length].parse::<JoinToken>().is_err()));
        assert!(!format!("{token:?}").contains(&text[JOIN_PREFIX.len()..][..8]));
    }
}
