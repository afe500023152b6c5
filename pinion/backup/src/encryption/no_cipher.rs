//! Takes the place of the cipher without the feature `encryption`. No key can exist then.

use super::OpenError;
use std::io;
use std::ops::Range;

#[derive(Clone)]
pub(super) enum Cipher {}

impl Cipher {
    pub(super) fn parse(_: &str) -> Result<Self, &'static str> {
        Err("cannot be used: this program is built without the feature `encryption`; `cargo build \
             --release` in the checkout builds it with all default features")
    }

    pub(super) fn encrypt(&self, _: &[u8]) -> io::Result<Vec<u8>> {
        match *self {}
    }

    pub(super) fn decrypt(&self, _: &[u8], _: &[u8], _: Range<u64>) -> Result<Vec<u8>, OpenError> {
        match *self {}
    }
}
