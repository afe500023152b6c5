//! Reads from the tree.

use super::Peer;
use crate::error::ShardError;
use crate::records::value;
use pinion_engine::table::Value;
use pinion_types::ColumnFamily;

/// A caller's value in its stored form. Dereferences to the caller's bytes.
pub(crate) struct ReadValue {
    stored: Value,
    opened: value::Opened,
}

impl ReadValue {
    /// Reads the envelope of a stored value.
    pub(crate) fn new(stored: Value) -> Result<Self, ShardError> {
        let opened = value::open(&stored).ok_or(ShardError::MalformedValue)?;
        Ok(Self { stored, opened })
    }

    /// The value of a read that has waited. `stamp_ms` is the region's time before it began: a
    /// value that expires later may have been replaced in time.
    pub(crate) fn live_at(
        stored: Option<Value>,
        stamp_ms: u64,
    ) -> Result<Option<Self>, ShardError> {
        Ok(stored.map(Self::new).transpose()?.filter(|value| !value.is_expired(stamp_ms)))
    }

    /// Whether the value has expired for a read at `stamp_ms`.
    pub(crate) fn is_expired(&self, stamp_ms: u64) -> bool {
        self.opened.is_expired(stamp_ms)
    }

    /// When the value expires, in milliseconds since the Unix epoch.
    pub(crate) fn expiry_ms(&self) -> Option<u64> {
        self.opened.expiry_ms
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
        let stamp_ms = self.stamp.tick();
        // A read from disk is a large future.
        ReadValue::live_at(Box::pin(self.tree().get(family, key)).await?, stamp_ms)
    }

    /// The caller's bytes in a stored value; `None` if it has expired.
    pub(crate) fn live_value<'a>(&self, stored: &'a [u8]) -> Result<Option<&'a [u8]>, ShardError> {
        let Some(opened) = value::open(stored) else { return Err(ShardError::MalformedValue) };
        let is_live = opened.expiry_ms.is_none() || !opened.is_expired(self.stamp.tick());
        Ok(is_live.then(|| &stored[opened.value_offset..]))
    }

    /// The caller's value in a stored one; `None` if it has expired.
    pub(crate) fn opened(&self, stored: Option<Value>) -> Result<Option<ReadValue>, ShardError> {
        let value = stored.map(ReadValue::new).transpose()?;
        // The clock is read only if the value can expire.
        Ok(value
            .filter(|value| value.expiry_ms().is_none() || !value.is_expired(self.stamp.tick())))
    }
}
