//! How much a transaction may write.

use crate::Error;
use pinion_types::{Oversized, Refusal};

/// Bytes of keys and values that a transaction may write: 256 MiB.
const BYTES_MAX: usize = 256 << 20;
/// Keys that a transaction may write. The budget for locks on a store's core may allow fewer.
pub(in crate::txn) const KEYS_MAX: usize = 200_000;
/// Bytes of a caller's key at most. The stores' setting may allow less.
const KEY_BYTES_MAX: usize = 16 << 10;
/// Bytes of a transactional value at most. The stores' setting may allow less.
const VALUE_BYTES_MAX: usize = pinion_capnp::TXN_VALUE_BYTES_MAX;

/// The keys that a transaction writes, and their bytes with those of the values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub(in crate::txn) keys: usize,
    pub(in crate::txn) bytes: usize,
}

impl Size {
    /// The size after a key has got a value of so many bytes. `before` are those of the value that
    /// it replaces, if the key is written already.
    pub(crate) fn with_write(
        self,
        key: &[u8],
        before: Option<usize>,
        value: usize,
    ) -> Result<Self, Error> {
        check_value(value)?;
        if key.is_empty() {
            return Err(Refusal::invalid("the key is empty").into());
        }
        check_size(Oversized::Key, KEY_BYTES_MAX, key.len())?;
        let size = self.unchecked(key.len(), before, value).with_bytes(0)?;
        check_size(Oversized::other("the number of a transaction's keys"), KEYS_MAX, size.keys)
            .map(|()| size)
    }

    /// The same for a write that was checked elsewhere.
    pub(in crate::txn) fn unchecked(self, key: usize, before: Option<usize>, value: usize) -> Self {
        match before {
            Some(before) => Self { bytes: self.bytes + value - before, ..self },
            None => Self { keys: self.keys + 1, bytes: self.bytes + key + value },
        }
    }

    /// The size with the bytes of a condition or an operand.
    pub(in crate::txn) fn with_bytes(self, more: usize) -> Result<Self, Error> {
        let bytes = self.bytes + more;
        check_size(Oversized::other("a transaction's bytes"), BYTES_MAX, bytes)
            .map(|()| Self { bytes, ..self })
    }
}

pub(super) fn check_value(bytes: usize) -> Result<(), Error> {
    check_size(Oversized::BufferedValue, VALUE_BYTES_MAX, bytes)
}

#[inline]
pub(crate) fn check_size(what: Oversized, limit: usize, got: usize) -> Result<(), Error> {
    match got > limit {
        true => Err(Refusal::TooLarge { what, limit: limit as u64, got: got as u64 }.into()),
        false => Ok(()),
    }
}
