//! Reads at a timestamp that an earlier [round](super::read_rounds) has confirmed.
//!
//! A later leader commits above a timestamp that it gets after its election. So a round that began
//! after the oracle had issued `T` confirms the leader for all reads at or below `T`, also for
//! those that arrive later. The bound belongs to a [`Leadership`], and ends with it.
//!
//! A caller can invent a timestamp. So `T` is the latest one that the oracle has given to this
//! core, and the core asks for a new one if reads keep coming at an older snapshot.
//!
//! The oracle's own core knows a timestamp before the round that the oracle waits for. That round
//! also confirms the regions that were read lately, so a new transaction reads them at once.

use super::Reads;
use super::read_rounds::{ReadRound, RoundQueue};
use crate::replica::{Leadership, Peer};
use pinion_types::map::HashMap;
use pinion_types::{RegionId, Timestamp};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The core asks the oracle at most once in so many rounds. Too few: short transactions cause
/// useless requests. Too many: a snapshot takes more rounds before its reads need none.
const SAMPLE_ROUNDS: u64 = 4;
/// So many rounds after a read confirm new timestamps for its region. Too few: the rounds between
/// a transaction's begin and its first read use them up. Too many: rounds list idle regions.
const WANTED_ROUNDS: u8 = 4;

/// The state from which a core's rounds confirm timestamps.
#[derive(Default)]
pub(super) struct Snapshots {
    /// The latest timestamp that is known to be issued, and the id of its cluster.
    issued: Cell<(u64, Timestamp)>,
    /// The regions that were read lately, and how many further rounds confirm that timestamp for
    /// each.
    wanted: RefCell<HashMap<RegionId, u8>>,
    /// The timestamp of a read that needed a round, and how many rounds had begun then.
    sample: Cell<(Timestamp, u64)>,
}

/// The leaders for which one round confirms a timestamp, if it succeeds.
#[derive(Default)]
pub(super) struct RoundSnapshot {
    issued: (u64, Timestamp),
    leaderships: Vec<Rc<Leadership>>,
}

impl Reads {
    /// Notes a timestamp of the cluster's oracle. All that it issues from now on are later.
    pub(crate) fn learn_issued(&self, cluster: u64, ts: Timestamp) {
        if cluster == self.core.cluster_id() {
            self.snapshots.issued.update(|known| (cluster, ts.max(self.in_this_cluster(known))));
        }
    }

    /// Whether a read at `at` may be answered from the tree without a round. The peer must be one
    /// that [needs a quorum](Peer::needs_quorum).
    pub(crate) fn is_confirmed_at(
        &self,
        peer: &Peer,
        leadership: &Leadership,
        at: Timestamp,
    ) -> bool {
        self.snapshots.wanted.borrow_mut().insert(peer.id(), WANTED_ROUNDS);
        at <= self.in_this_cluster(leadership.confirmed.get())
            && peer.is_led_by(leadership)
            && peer.reads_if_confirmed()
    }

    /// Whether the core should get a new timestamp, because of a read at `at` that needs a round.
    /// That pays if a sampled read had the same timestamp some rounds ago.
    pub(crate) fn wants_timestamp_for(&self, at: Timestamp) -> bool {
        let (earlier, round) = self.snapshots.sample.get();
        let age = self.rounds_begun() - round;
        let is_repeated = at == earlier && age >= SAMPLE_ROUNDS;
        if is_repeated || age >= 2 * SAMPLE_ROUNDS {
            self.snapshots.sample.set((at, self.rounds_begun()));
        }
        is_repeated && at > self.in_this_cluster(self.snapshots.issued.get())
    }

    /// A cluster that goes on without a majority gets a new id, and its timestamps may go back.
    fn in_this_cluster(&self, (cluster, ts): (u64, Timestamp)) -> Timestamp {
        if cluster == self.core.cluster_id() { ts } else { Timestamp::ZERO }
    }
}

impl RoundSnapshot {
    /// Adds the wanted leaders to a round. No question of it may have been sent yet.
    pub(super) fn begin(&mut self, reads: &Reads, queue: &RoundQueue<'_>, round: &mut ReadRound) {
        self.issued = reads.snapshots.issued.get();
        let issued = reads.in_this_cluster(self.issued);
        let mut wanted = reads.snapshots.wanted.borrow_mut();
        wanted.retain(|_, rounds| *rounds > 0);
        for (region, rounds) in &mut *wanted {
            *rounds -= 1;
            let Some(peer) = reads.core.peer(*region).filter(|it| it.serves()) else { continue };
            let leadership = peer.leadership();
            let is_behind = reads.in_this_cluster(leadership.confirmed.get()) < issued;
            if is_behind && queue.add(round, &peer) {
                self.leaderships.push(leadership);
            }
        }
    }

    /// Raises the bounds of the leaders, if the round has succeeded.
    pub(super) fn end(&mut self, is_confirmed: bool) {
        for leadership in self.leaderships.drain(..) {
            if is_confirmed {
                leadership.confirmed.set(self.issued);
            }
        }
    }
}
