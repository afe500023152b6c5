//! A change of a key, as a watch delivers it.

use crate::convert::DecodeError;
use crate::generated::watch_capnp::event;
use bytes::Bytes;
use capnp::struct_list;
use pinion_types::Timestamp;

/// Bytes that an event takes in a message besides its key and its value.
const OVERHEAD_BYTES: usize = 64;

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The key, or the first one of a deleted range.
    pub key: Vec<u8>,
    /// The change.
    pub kind: EventKind,
    /// When a raw value expires, in milliseconds since the Unix epoch.
    pub expiry_ms: Option<u64>,
    /// The start of the transaction. 0 for a raw key, and for a change outside of transactions.
    pub start_ts: Timestamp,
    /// When the change was committed. 0 for a raw key.
    pub commit_ts: Timestamp,
}

/// How a key has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// It has this value.
    Put(Bytes),
    /// It is deleted.
    Delete,
    /// The raw keys from it up to this one are deleted. Empty is no end.
    DeleteRange(Vec<u8>),
}

impl Event {
    /// An event without timestamps and expiry.
    pub fn new(key: Vec<u8>, kind: EventKind) -> Self {
        Self { key, kind, expiry_ms: None, start_ts: Timestamp::ZERO, commit_ts: Timestamp::ZERO }
    }

    /// Bytes that it takes in a message, roughly.
    pub fn byte_len(&self) -> usize {
        let more = match &self.kind {
            EventKind::Put(value) => value.len(),
            EventKind::Delete => 0,
            EventKind::DeleteRange(end) => end.len(),
        };
        OVERHEAD_BYTES + self.key.len() + more
    }
}

pub(super) fn event_words(events: &[Event]) -> usize {
    events.iter().map(Event::byte_len).sum::<usize>() / 8
}

pub(super) fn write_events(mut list: struct_list::Builder<'_, event::Owned>, events: &[Event]) {
    for (index, event) in (0..).zip(events) {
        let mut builder = list.reborrow().get(index);
        builder.set_key(&event.key);
        match &event.kind {
            EventKind::Put(value) => builder.set_put(value),
            EventKind::Delete => builder.set_delete(()),
            EventKind::DeleteRange(end) => builder.set_delete_range(end),
        }
        builder.set_expiry_ms(event.expiry_ms.unwrap_or(0));
        builder.set_start_ts(event.start_ts.0);
        builder.set_commit_ts(event.commit_ts.0);
    }
}

pub(super) fn read_events(
    list: struct_list::Reader<'_, event::Owned>,
) -> Result<Vec<Event>, DecodeError> {
    let read = |reader: event::Reader<'_>| {
        let kind = match reader.which()? {
            event::Put(value) => EventKind::Put(Bytes::copy_from_slice(value?)),
            event::Delete(()) => EventKind::Delete,
            event::DeleteRange(end) => EventKind::DeleteRange(end?.to_vec()),
        };
        Ok(Event {
            expiry_ms: Some(reader.get_expiry_ms()).filter(|expiry| *expiry > 0),
            start_ts: Timestamp(reader.get_start_ts()),
            commit_ts: Timestamp(reader.get_commit_ts()),
            ..Event::new(reader.get_key()?.to_vec(), kind)
        })
    };
    list.iter().map(read).collect()
}
