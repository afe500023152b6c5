//! The description of a forwarded read, and the budget that its answer may need.

use crate::frontend::gateway::origin::{ReadKind, SMALL_BYTES_MAX};
use pinion_capnp::ENTRY_BYTES_MAX;
use pinion_capnp::client::scope::TrafficClass;
use pinion_capnp::raw::VALUES_BYTES_MAX;

/// Bytes that a call reserves at most for the answers of several regions.
pub(super) const RESERVED_BYTES_MAX: usize = VALUES_BYTES_MAX + VALUES_BYTES_MAX / 8;

/// A leader counts the values of an answer. Its message has up to this part more, some bytes for
/// each key, and its frame.
const OVERHEAD_PART: usize = 32;
pub(crate) const KEY_OVERHEAD_BYTES: usize = 32;
const FRAME_BYTES: usize = 256;

#[derive(Clone, Copy)]
pub(crate) struct Shape<'a> {
    pub(crate) kind: ReadKind,
    /// The stored form of its first key.
    pub(crate) stored_key: &'a [u8],
    pub(crate) request_bytes: usize,
    /// Bytes that a large answer is taken to have at least.
    pub(crate) large_bytes_min: usize,
    pub(crate) keys: usize,
    /// The traffic class of the first try, if the call also writes. Such a try is never given up.
    pub(crate) write_class: Option<TrafficClass>,
    /// Whether the call's transaction has locks.
    pub(crate) has_locks: bool,
}

impl<'a> Shape<'a> {
    pub(crate) fn of_keys(stored_key: &'a [u8], keys: usize, request_bytes: usize) -> Self {
        Self {
            kind: ReadKind::of_keys(keys),
            stored_key,
            request_bytes,
            large_bytes_min: 0,
            keys,
            write_class: None,
            has_locks: false,
        }
    }

    /// A page grows region by region, so a large one gets budget for its bound.
    pub(crate) fn of_scan(stored_key: &'a [u8], bytes_max: usize, request_bytes: usize) -> Self {
        let large_bytes_min = bytes_max + bytes_max / 4;
        Self {
            kind: ReadKind::Scan,
            large_bytes_min,
            ..Self::of_keys(stored_key, 1, request_bytes)
        }
    }

    /// The budget for a try after one that has needed `needed` bytes, `largest` of them for one
    /// message. Also returns whether no later try would get more.
    pub(super) fn budget_for(&self, needed: usize, largest: usize) -> (usize, bool) {
        let with_overhead = |bytes: usize| {
            let bytes = bytes.min(ENTRY_BYTES_MAX);
            bytes + bytes / OVERHEAD_PART + self.keys * KEY_OVERHEAD_BYTES + FRAME_BYTES
        };
        let bytes_min = if needed > SMALL_BYTES_MAX { self.large_bytes_min } else { 0 };
        let bytes_max = RESERVED_BYTES_MAX.max(with_overhead(largest)).max(bytes_min);
        let bytes = with_overhead(needed).clamp(bytes_min, bytes_max);
        // Each try of a batch that writes ends some parts, so it needs no last one.
        (bytes, bytes == bytes_max && self.write_class.is_none())
    }
}
