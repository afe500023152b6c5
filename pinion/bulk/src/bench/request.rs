//! An operation with its key and value, as a workload or a trace gives it.

use super::random::Random;
use super::script::Drawn;
use super::shape::Kind;
use super::{length, real, whole};
use std::ops::{Deref, Range};
use std::rc::Rc;
use std::time::Duration;

/// Bytes that values are cut from: far more than any compressor looks back over.
const POOL_BYTES: usize = 1 << 20;
/// Bytes of a value at most. No store takes that many.
const VALUE_BYTES_MAX: usize = 1 << 30;
/// Each piece of so many bytes has the share of zeros that makes a value compressible.
const PIECE_BYTES: usize = 128;

pub(super) enum Request {
    Read(Key),
    Update(Key, Value),
    Insert(Key, Value),
    Delete(Key),
    /// So many pairs from a key on.
    Scan(Key, usize),
    ReadModifyWrite(Key, Value),
    /// Moves one unit between the balances with which two values begin.
    Transfer(Key, Key),
    Timestamp,
    Add(Key),
    Scripted(Box<Drawn>),
}

impl Request {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Read(_) => Kind::Read,
            Self::Update(..) => Kind::Update,
            Self::Insert(..) => Kind::Insert,
            Self::Delete(_) => Kind::Delete,
            Self::Scan(..) => Kind::Scan,
            Self::ReadModifyWrite(..) => Kind::ReadModifyWrite,
            Self::Transfer(..) => Kind::Transfer,
            Self::Timestamp => Kind::Timestamp,
            Self::Add(_) => Kind::Add,
            Self::Scripted(_) => Kind::Scripted,
        }
    }

    /// The first key; empty if there is none.
    pub(super) fn key(&self) -> &[u8] {
        match self {
            Self::Read(key)
            | Self::Update(key, _)
            | Self::Insert(key, _)
            | Self::Delete(key)
            | Self::Scan(key, _)
            | Self::ReadModifyWrite(key, _)
            | Self::Transfer(key, _)
            | Self::Add(key) => key,
            Self::Timestamp | Self::Scripted(_) => &[],
        }
    }
}

/// A key. The usual ones need no allocation, which would show in the profile of batches.
pub(super) enum Key {
    Usual([u8; 20]),
    Other(Vec<u8>),
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Usual(key) => key,
            Self::Other(key) => key,
        }
    }
}

/// A value, which shares its bytes with the others.
pub(super) struct Value {
    pool: Rc<[u8]>,
    range: Range<usize>,
    pub(super) ttl: Option<Duration>,
}

impl Value {
    /// A number that the store can add to.
    pub(super) fn number(number: u64) -> Self {
        let text = number.to_string();
        Self { pool: text.as_bytes().into(), range: 0..text.len(), ttl: None }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.pool[self.range.clone()]
    }
}

/// The source of values.
pub(super) struct Values {
    pool: Rc<[u8]>,
    compressibility: f64,
}

impl Values {
    /// Prepares values of up to `largest` bytes, of which the share `compressibility` is zeros.
    pub(super) fn new(largest: u64, compressibility: f64, random: &mut Random) -> Self {
        let words = (POOL_BYTES + length(largest).min(VALUE_BYTES_MAX)) / 8;
        let mut pool: Vec<_> = (0..=words).flat_map(|_| random.next().to_le_bytes()).collect();
        let zeros = length(whole((real(PIECE_BYTES as u64) * compressibility).round()));
        for piece in pool.as_chunks_mut::<PIECE_BYTES>().0 {
            piece[..zeros].fill(0);
        }
        Self { pool: pool.into(), compressibility }
    }

    pub(super) fn next(&mut self, bytes: u64, ttl: Duration, random: &mut Random) -> Value {
        let size = length(bytes).min(VALUE_BYTES_MAX);
        if POOL_BYTES + size > self.pool.len() {
            // A trace from a pipe does not tell its largest value in advance.
            *self = Self::new((POOL_BYTES + 2 * size) as u64, self.compressibility, random);
        }
        let start = length(random.below(POOL_BYTES as u64));
        let ttl = (!ttl.is_zero()).then_some(ttl);
        Value { pool: self.pool.clone(), range: start..start + size, ttl }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compressor_saves_the_share_that_was_asked() {
        for asked in [0.0, 0.5, 0.9] {
            let random = &mut Random(1);
            let value = Values::new(10, asked, random).next(20_000, Duration::ZERO, random);
            let packed = zstd::encode_all(value.bytes(), 3).unwrap().len() as u64;
            assert!((1.0 - real(packed) / 20_000.0 - asked).abs() < 0.04, "{asked}: {packed}");
        }
    }
}
