//! The events of one answer, and the bounds on their bytes and on the work for them.

use crate::error::ShardError;
use crate::frontend::txn::read_value;
use crate::replica::Peer;
use bytes::Bytes;
use pinion_capnp::watch::{Event, EventKind};
use pinion_txn::Key;
use pinion_txn::record::Version;
use std::ops::Deref;

/// Bytes of entries and records that one call looks at. Too few: a reader of rare keys needs many
/// calls to catch up. Too many: a call takes long.
const WORK_BYTES_MAX: usize = 4 << 20;
/// Bytes that each entry or record counts with besides its own.
const ITEM_BYTES: usize = 64;

/// Collects events.
pub(super) struct Events {
    taken: Vec<Event>,
    bytes_left: usize,
    work_left: usize,
}

impl Events {
    /// Takes events until they have `bytes_max` bytes. With 0 it takes none.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { taken: Vec::new(), bytes_left: bytes_max, work_left: WORK_BYTES_MAX }
    }

    /// Whether it takes another event.
    pub(super) fn has_budget(&self) -> bool {
        self.bytes_left > 0
    }

    /// Whether the call may look at more entries or records.
    pub(super) fn may_work(&self) -> bool {
        self.work_left > 0
    }

    pub(super) fn is_full(&self) -> bool {
        !self.has_budget() || !self.may_work()
    }

    pub(super) fn push(&mut self, event: Event) {
        self.bytes_left = self.bytes_left.saturating_sub(event.byte_len());
        self.taken.push(event);
    }

    /// Counts an entry or a record of so many bytes that was looked at.
    pub(super) fn count_work(&mut self, bytes: usize) {
        self.work_left = self.work_left.saturating_sub(bytes + ITEM_BYTES);
    }

    pub(super) fn count(&self) -> usize {
        self.taken.len()
    }

    pub(super) fn truncate(&mut self, count: usize) {
        self.taken.truncate(count);
    }

    pub(super) fn finish(self) -> Vec<Event> {
        self.taken
    }
}

/// The event of a transactional key's version. A value record is read from the peer's tree.
pub(super) async fn version_event(
    peer: &Peer,
    key: &Key,
    version: &Version<impl Deref<Target = [u8]>>,
) -> Result<Event, ShardError> {
    let value = match version.unread() {
        Some(reference) => Some(Box::pin(read_value(peer, key, reference)).await?),
        None => version.value().map(Bytes::copy_from_slice),
    };
    let mut event = Event::new(key.caller_key(), value.map_or(EventKind::Delete, EventKind::Put));
    (event.start_ts, event.commit_ts) = (version.start_ts, version.commit_ts);
    Ok(event)
}
