//! Reads from the tree.

use super::Peer;
use crate::error::ShardError;
use crate::records::value;
use pinion_engine::table::Value;
use pinion_engine::tree::{IterOptions, Tree, TreeSnapshot};
use pinion_runtime::{should_yield, yield_now};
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

/// The limits of a scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanLimits {
    /// The number of pairs.
    pub(crate) pairs: usize,
    /// Bytes of keys and values.
    pub(crate) bytes: usize,
    /// Entries to look at, deleted and expired ones included. `None` is no limit.
    pub(crate) entries: Option<u64>,
    /// Whether to return the keys without their values.
    pub(crate) keys_only: bool,
    /// Whether to scan from the end of the range to its start.
    pub(crate) reverse: bool,
}

/// The result of a scan of one region.
#[derive(Debug, Default)]
pub(crate) struct Scanned {
    /// Stored keys with the callers' values.
    pub(crate) pairs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Bytes of the pairs.
    pub(crate) bytes: usize,
    /// If a limit ended the scan, the stored key with which the next scan goes on: as its start, or
    /// as its end if it is reverse.
    pub(crate) resume: Option<Vec<u8>>,
}

impl Peer {
    /// The caller's value of a key; `None` if the key is absent or has expired. Does not wait if
    /// the blocks of the tree are in memory.
    pub(crate) async fn get(
        &self,
        family: ColumnFamily,
        key: &[u8],
    ) -> Result<Option<ReadValue>, ShardError> {
        // A read from disk is a large future.
        self.opened(Box::pin(self.tree().get(family, key)).await?)
    }

    /// Like `get`, from a snapshot of this peer's tree.
    pub(crate) async fn get_in(
        &self,
        snapshot: &TreeSnapshot,
        family: ColumnFamily,
        key: &[u8],
    ) -> Result<Option<ReadValue>, ShardError> {
        self.opened(snapshot.get(family, key).await?)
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

    /// The pairs of `[start, end)` within the region, from one snapshot.
    pub(crate) async fn scan(
        &self,
        family: ColumnFamily,
        start: &[u8],
        end: &[u8],
        limits: ScanLimits,
    ) -> Result<Scanned, ShardError> {
        scan(&self.tree(), family, start, end, limits, self.stamp.tick()).await
    }
}

async fn scan(
    tree: &Tree,
    family: ColumnFamily,
    start: &[u8],
    end: &[u8],
    limits: ScanLimits,
    stamp_ms: u64,
) -> Result<Scanned, ShardError> {
    let mut scanned = Scanned::default();
    let options = IterOptions { entries_max: limits.entries, ..IterOptions::default() };
    let mut iterator = tree.iter(family, start, end, options);
    iterator.defer_large_values();
    // One more pair shows whether the scan goes on.
    iterator.expect_page(limits.pairs.saturating_add(1), limits.bytes);
    match limits.reverse {
        true => iterator.seek_to_last().await?,
        false => iterator.seek_to_first().await?,
    };
    while iterator.is_valid() {
        // There may be millions of expired pairs in a row, all of them in memory.
        if should_yield() {
            yield_now().await;
        }
        let (stored, deferred) = (iterator.value(), iterator.deferred_len());
        let opened = value::open(stored).ok_or(ShardError::MalformedValue)?;
        if !opened.is_expired(stamp_ms) {
            let value_len =
                if limits.keys_only { 0 } else { stored.len() + deferred - opened.value_offset };
            let bytes = iterator.key().len() + value_len;
            // One pair always fits.
            if let Some((last, _)) = scanned.pairs.last()
                && (scanned.pairs.len() >= limits.pairs || scanned.bytes + bytes > limits.bytes)
            {
                scanned.resume = Some(match limits.reverse {
                    true => last.clone(),
                    false => successor(last),
                });
                return Ok(scanned);
            }
            let value = match (limits.keys_only, deferred) {
                (true, _) => Vec::new(),
                (false, 0) => stored[opened.value_offset..].to_vec(),
                (false, _) => {
                    iterator.read_value().await?;
                    iterator.value()[opened.value_offset..].to_vec()
                }
            };
            iterator.count_pair(bytes);
            scanned.bytes += bytes;
            scanned.pairs.push((iterator.key().to_vec(), value));
        }
        match limits.reverse {
            true => iterator.prev().await?,
            false => iterator.next().await?,
        };
    }
    scanned.resume = iterator.stopped_at().map(|next| match limits.reverse {
        true => successor(next),
        false => next.to_vec(),
    });
    Ok(scanned)
}

/// The first key after `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
