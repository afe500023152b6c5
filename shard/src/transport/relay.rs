//! Bounds the entries that a core passes on from its links to the other cores.
//!
//! A link acknowledges its messages at once, so that one stalled core holds up no other. So its
//! window does not bound what waits in that core's mailbox.

use pinion_capnp_server::link::RegionMessage;
use pinion_types::CoreId;
use pinion_types::small_map::SmallMap;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Further entries are dropped while this many bytes wait for a core. It equals a link's window.
const WAITING_BYTES_MAX: u64 = 4 << 20;

/// The bytes that wait for each core.
#[derive(Default)]
pub(crate) struct Relay(RefCell<SmallMap<CoreId, Arc<AtomicU64>>>);

/// Bytes that count as waiting until this is dropped.
pub(crate) struct RelayPermit(Arc<AtomicU64>, u64);

impl Relay {
    /// Removes the messages with entries if the core is behind. Their leaders send them again.
    pub(crate) fn admit(&self, core: CoreId, messages: &mut Vec<RegionMessage>) -> RelayPermit {
        let waiting = self.0.borrow_mut().entry(core).or_default().clone();
        if waiting.load(Relaxed) >= WAITING_BYTES_MAX {
            messages.retain(|message| message.message.entries.is_empty());
        }
        let entries = messages.iter().flat_map(|message| &message.message.entries);
        let bytes = entries.map(pinion_raft::Entry::size_bytes).sum();
        waiting.fetch_add(bytes, Relaxed);
        RelayPermit(waiting, bytes)
    }
}

impl Drop for RelayPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_raft::Entry;

    #[test]
    fn a_stalled_core_gets_no_more_entries_and_the_others_do() {
        let (relay, mut append) = (Relay::default(), RegionMessage::default());
        append.message.entries.push(Entry { data: vec![0; 5 << 20].into(), ..Entry::default() });
        let pass = |core| {
            let mut messages = vec![append.clone(), RegionMessage::default()];
            let permit = relay.admit(CoreId(core), &mut messages);
            (messages.len(), permit)
        };
        let waiting = pass(1);
        assert_eq!([waiting.0, pass(1).0, pass(2).0], [2, 1, 2]);
        drop(waiting);
        assert_eq!(pass(1).0, 2);
    }
}
