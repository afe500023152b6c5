//! What happened, as a hash that two runs can compare.

use super::random::mix;
use std::cell::Cell;

/// What an event was.
#[derive(Clone, Copy, Debug)]
pub(super) enum EventKind {
    Poll = 1,
    Spawn,
    End,
    Submit,
    Complete,
    Connect,
    Packet,
    Send,
    Receive,
    Close,
    Crash,
    Start,
    Pause,
    Resume,
    Fault,
}

/// The running hash of all events.
#[derive(Default)]
pub(super) struct Trace {
    hash: Cell<u64>,
    events: Cell<u64>,
}

impl Trace {
    /// An event at virtual time `now`. What the numbers mean is the event's business.
    pub(super) fn event(&self, now: u64, kind: EventKind, numbers: [u64; 3]) {
        let mut hash = self.hash.get() ^ now;
        for number in [kind as u64, numbers[0], numbers[1], numbers[2]] {
            hash = (hash.rotate_left(23) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
        self.hash.set(hash);
        self.events.set(self.events.get() + 1);
    }

    pub(super) fn hash(&self) -> u64 {
        mix(self.hash.get())
    }

    pub(super) fn events(&self) -> u64 {
        self.events.get()
    }
}

/// A checksum of bytes for the trace: fast, and nothing more.
pub(super) fn digest(bytes: &[u8]) -> u64 {
    const K: u64 = 0xd6e8_feb8_6659_fd93;
    let mut hashes = [bytes.len() as u64, 1, 2, 3];
    let (chunks, rest) = bytes.as_chunks::<32>();
    for chunk in chunks {
        let (words, _) = chunk.as_chunks::<8>();
        for (state, word) in hashes.iter_mut().zip(words) {
            *state = (*state ^ u64::from_le_bytes(*word)).wrapping_mul(K).rotate_left(29);
        }
    }
    for &byte in rest {
        hashes[0] = (hashes[0] ^ u64::from(byte)).wrapping_mul(K).rotate_left(29);
    }
    hashes.into_iter().fold(0, |all, hash| mix(all ^ hash))
}
