//! Reads from the tree.

use super::Peer;
use crate::error::ShardError;
use crate::records::value;
use pinion_engine::table::Value;
use pinion_types::{ColumnFamily, RegionStamp};

/// A caller's value in its stored form. Dereferences to the caller's bytes.
pub(crate) struct ReadValue {
    stored: Value,
    opened: value::Opened,
}

/// A value is damaged, or the store is unsure of the time. The get must take the general route.
pub(crate) struct Undecided;

impl ReadValue {
    /// Reads the envelope of a stored value.
    pub(crate) fn new(stored: Value) -> Result<Self, ShardError> {
        let opened = value::open(&stored).ok_or(ShardError::MalformedValue)?;
        Ok(Self { stored, opened })
    }

    /// The value of a read that has waited. `stamp` is the region's time before it began: a
    /// value that expires later may have been replaced in time.
    pub(crate) fn live_at(
        stored: Option<Value>,
        stamp: RegionStamp,
    ) -> Result<Option<Self>, ShardError> {
        Ok(stored.map(Self::new).transpose()?.filter(|value| !value.is_expired(stamp)))
    }

    /// Whether the value has expired for a read at `stamp`.
    pub(crate) fn is_expired(&self, stamp: RegionStamp) -> bool {
        self.opened.is_expired(stamp)
    }

    /// When the value expires.
    pub(crate) fn expiry(&self) -> Option<RegionStamp> {
        self.opened.expiry
    }

    /// The caller's value, without a copy if the tree has it in a buffer of its own.
    pub(crate) fn into_bytes(self) -> bytes::Bytes {
        let mut bytes = self.stored.into_bytes();
        bytes::Buf::advance(&mut bytes, self.opened.value_offset);
        bytes
    }
}

impl std::ops::Deref for ReadValue {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.stored[self.opened.value_offset..]
    }
}

impl Peer {
    /// The caller's value of a key; `None` if the key is absent or has expired. Does not wait if
    /// the blocks of the tree are in memory.
    pub(crate) async fn get(
        &self,
        family: ColumnFamily,
        key: &[u8],
    ) -> Result<Option<ReadValue>, ShardError> {
        let stamp = self.stamp.tick();
        // A read from disk is a large future.
        ReadValue::live_at(Box::pin(self.tree().get(family, key)).await?, stamp)
    }

    /// The caller's bytes in a stored value; `None` if it has expired.
    pub(crate) fn live_value<'a>(&self, stored: &'a [u8]) -> Result<Option<&'a [u8]>, Undecided> {
        let opened = value::open(stored).ok_or(Undecided)?;
        let is_live = match opened.expiry {
            None => true,
            Some(_) if self.is_unsure_of_time() => return Err(Undecided),
            Some(_) => !opened.is_expired(self.stamp.tick()),
        };
        Ok(is_live.then(|| &stored[opened.value_offset..]))
    }

    /// The caller's value in a stored one; `None` if it has expired.
    pub(crate) fn opened(&self, stored: Option<Value>) -> Result<Option<ReadValue>, ShardError> {
        let value = stored.map(ReadValue::new).transpose()?;
        // The clock is read only if the value can expire.
        Ok(value.filter(|value| value.expiry().is_none() || !value.is_expired(self.stamp.tick())))
    }
}
