//! The requests of damaged peers for sound copies, which `driver::copies` sends and answers.

use pinion_runtime::{Semaphore, SemaphorePermit};
use pinion_types::small_map::{SmallMap, SmallSet};
use pinion_types::{PeerId, RegionId};
use std::cell::RefCell;

/// Reads of entries that a core does for other stores at the same time.
const READS_MAX: usize = 16;
/// Regions whose tables a core checks at the same time.
const CHECKS_MAX: usize = 4;
/// For how many rounds a voter's check counts. Voters that do not answer in as many count as
/// sound.
const ANSWER_ROUNDS_MAX: u32 = 30;

#[derive(Default)]
pub(crate) struct Copies {
    /// For each region with damaged tables here: the voter that has reported sound ones, if any,
    /// and the rounds since the last answer.
    answers: RefCell<SmallMap<RegionId, (Option<PeerId>, u32)>>,
    /// The regions whose tables this core checks for another store.
    checking: RefCell<SmallSet<RegionId>>,
    reads: Semaphore<READS_MAX>,
}

impl Copies {
    /// Counts a round. Returns the voter with sound tables, and whether the last answer is too old.
    pub(crate) fn next_round(&self, id: RegionId, is_replaceable: bool) -> (Option<PeerId>, bool) {
        let (sound, rounds) = self.answers.borrow().get(&id).copied().unwrap_or_default();
        let is_old = rounds >= ANSWER_ROUNDS_MAX;
        let next = if is_old || !is_replaceable { (None, 0) } else { (sound, rounds + 1) };
        self.answers.borrow_mut().insert(id, next);
        (sound, is_old)
    }

    pub(crate) fn note_answer(&self, region: RegionId, voter: PeerId, is_sound: bool) {
        if let Some(answer @ (None, _)) = self.answers.borrow_mut().get_mut(&region) {
            *answer = (is_sound.then_some(voter), 0);
        }
    }

    pub(crate) fn retain_answers(&self, is_damaged: impl Fn(&RegionId) -> bool) {
        self.answers.borrow_mut().retain(|region, _| is_damaged(region));
    }

    /// Returns `false` if this region, or too many others, are being checked.
    pub(crate) fn begin_check(&self, region: RegionId) -> bool {
        let mut checking = self.checking.borrow_mut();
        checking.len() < CHECKS_MAX && checking.insert(region)
    }

    pub(crate) fn end_check(&self, region: RegionId) {
        self.checking.borrow_mut().remove(&region);
    }

    pub(crate) fn begin_read(&self) -> Option<SemaphorePermit> {
        self.reads.try_acquire()
    }
}
