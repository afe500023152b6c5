//! Timestamps that a read has reserved for its transaction.
//!
//! Most reads never lead to a commit, so the store keeps one bit for each. The caller keeps the
//! rest, with a keyed hash that only this process can make. Any core takes it, and only once.
//!
//! A table for each connection would not serve the other connections of a client, and transactions
//! that only read would push out the slow ones.

use super::SessionState;
use crate::core::Core;
use pinion_capnp::txn::server_txn::{Begin, Reservation};
use pinion_client::Timestamp;
use pinion_runtime::Instant;
use std::cell::Cell;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Reservations in a word of the ring.
const WORD_BITS: u64 = 32;
/// A reservation is too old after 32 times so many later ones. The ring takes 4 MiB when full.
const WORDS: usize = 1 << 19;

/// The upper half of each word has the number of its round. The lower half has a bit for each
/// reservation of that round that is unused.
static RING: [AtomicU64; WORDS] = [const { AtomicU64::new(0) }; WORDS];
/// Counts the words that were given out.
static NEXT_WORD: AtomicU64 = AtomicU64::new(0);
static SECRET: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Numbers the reservations of one core. It takes a word at a time, so cores seldom meet.
#[derive(Default)]
pub(crate) struct Reservations {
    next: Cell<u64>,
}

impl Reservations {
    /// Reserves a timestamp that no transaction has, and that was asked for at the given time.
    pub(super) fn issue(&self, core: &Core, start: (Timestamp, Instant)) -> Reservation {
        let mut number = self.next.get();
        let (word, round) = word_of(number);
        if number.is_multiple_of(WORD_BITS) || word.load(Ordering::Relaxed) >> WORD_BITS != round {
            number = NEXT_WORD.fetch_add(1, Ordering::Relaxed) * WORD_BITS;
            let (word, round) = word_of(number);
            word.store(round << WORD_BITS | u64::from(u32::MAX), Ordering::Release);
        }
        self.next.set(number + 1);
        let facts: [u64; 3] = [start.0.0, start.1.as_nanos(), number];
        Reservation([facts[0], facts[1], facts[2], hash(core, facts)])
    }
}

impl SessionState {
    /// Uses up the reservation of a transaction. Returns its start, and when that was asked for.
    pub(super) fn redeem(&self, options: &Begin) -> Option<(Timestamp, Instant)> {
        let Reservation([ts, asked, number, proof]) = options.reservation?;
        let is_named = options.start_ts.is_none_or(|named| named.0 == ts);
        (is_named && proof == hash(&self.gateway.core, [ts, asked, number]) && take(number))
            .then_some((Timestamp(ts), Instant::from_nanos(asked)))
    }
}

/// When the read of a reservation began, if the reservation is valid.
pub(super) fn asked(Reservation([_, asked, ..]): Reservation) -> Instant {
    Instant::from_nanos(asked)
}

/// A process may run several stores.
fn hash(core: &Core, facts: [u64; 3]) -> u64 {
    SECRET.hash_one((core.cluster_id(), core.store().0, facts))
}

/// The word of a reservation, and the round that the word has while the reservation is valid.
fn word_of(number: u64) -> (&'static AtomicU64, u64) {
    let word = number / WORD_BITS;
    let index = usize::try_from(word % WORDS as u64).expect("the ring is small");
    (&RING[index], (word / WORDS as u64) & u64::from(u32::MAX))
}

fn take(number: u64) -> bool {
    let (word, round) = word_of(number);
    let bit: u64 = 1 << (number % WORD_BITS);
    let without =
        |bits: u64| (bits >> WORD_BITS == round && bits & bit != 0).then_some(bits & !bit);
    word.try_update(Ordering::AcqRel, Ordering::Acquire, without).is_ok()
}
