//! When a changed tree is examined next.

use super::ROUND_PAUSE;
use crate::tree::{Activity, Occasion, Tree};
use pinion_runtime::{Instant, now};

/// A tree's writes have ebbed if it has had none in a round, or few in so many rounds.
const WINDOW_ROUNDS: u32 = 8;
/// Writes are few if they are less than one part in so many of the tree's keys.
const FEW_WRITES_SHARE: u64 = 8;
/// While writes stay few, the rounds between two examinations double. In a tree with deletions
/// they double up to so many.
const BACKOFF_ROUNDS_MAX: u32 = 128;
/// In a smaller tree without deletions, many writes do not end the backoff. They would cost less
/// than the sample.
const PROMPT_BYTES_MIN: u64 = 1 << 20;

/// The writes and the examinations of one tree.
#[derive(Default)]
pub(in crate::engine) struct Schedule {
    /// The tree's sequence in the last round, at the window's start and at the last examination.
    seen: Option<u64>,
    window_start: u64,
    examined: u64,
    window_rounds: u32,
    /// The last window had many writes.
    is_hot: bool,
    had_deletions: bool,
    backoff_rounds: u32,
    /// The time of the last examination, or of the first round.
    examined_at: Option<Instant>,
    /// The activity that the last examination has left work for, and whether it has left no other.
    waits_for: Option<Activity>,
    only_waits: bool,
}

impl Schedule {
    /// Counts a round over so many trees. Returns whether the tree is examined in it, and how.
    pub(super) fn next(
        &mut self,
        tree: &Tree,
        activity: Activity,
        trees: usize,
    ) -> Option<Occasion> {
        let sequence = tree.last_sequence();
        let is_silent = self.seen.replace(sequence) == Some(sequence);
        let has_ebbed = self.has_ebbed(tree, is_silent);
        let waited = self.examined_at.get_or_insert_with(now).elapsed();
        // At this pace the core examines one tree in a round, however many are written.
        let slow_rounds = u32::try_from(trees).unwrap_or(u32::MAX).max(WINDOW_ROUNDS);
        let rounds = match has_ebbed {
            true => self.rounds_to_wait(tree, activity, is_silent, slow_rounds)?,
            false => self.is_hot.then_some(slow_rounds)?,
        };
        if waited < ROUND_PAUSE * rounds {
            return None;
        }
        self.examined_at = Some(now());
        if has_ebbed {
            (self.examined, self.only_waits) = (sequence, false);
            self.backoff_rounds = self.backoff_rounds.saturating_mul(2).max(1);
        }
        Some(Occasion { activity, has_ebbed })
    }

    /// Notes what an examination has postponed, and whether it has done all the rest.
    pub(super) fn note_examined(&mut self, waits_for: Option<Activity>, is_done: bool) {
        (self.waits_for, self.only_waits) = (waits_for, is_done && waits_for.is_some());
    }

    fn has_ebbed(&mut self, tree: &Tree, is_silent: bool) -> bool {
        self.window_rounds += 1;
        if !is_silent && self.window_rounds < WINDOW_ROUNDS {
            return false;
        }
        self.is_hot = !is_silent && !are_writes_few(tree, self.window_start);
        (self.window_start, self.window_rounds) = (tree.last_sequence(), 0);
        !self.is_hot
    }

    /// The rounds between the last examination and the next, for a tree whose writes have ebbed.
    /// `None` if the next would find what the last has found.
    fn rounds_to_wait(
        &mut self,
        tree: &Tree,
        activity: Activity,
        is_silent: bool,
        slow_rounds: u32,
    ) -> Option<u32> {
        let (has_deletions, is_resting) =
            (tree.may_have_deletions(), activity == Activity::Resting);
        let was_without = !std::mem::replace(&mut self.had_deletions, has_deletions);
        let is_prompt = has_deletions || (is_resting && tree.version().bytes >= PROMPT_BYTES_MIN);
        let is_awaited = self.waits_for.take_if(|awaited| *awaited <= activity).is_some();
        if tree.0.estimated.is_far_off.take()
            || is_awaited
            || (is_prompt && !are_writes_few(tree, self.examined))
            || (has_deletions && was_without)
            || tree.last_range_deletion() > self.examined
            // Such an examination reads nothing.
            || !(has_deletions || tree.may_have_replaced_values())
        {
            self.backoff_rounds = 0;
            return Some(0);
        }
        if self.only_waits && tree.last_sequence() == self.examined {
            return None;
        }
        // The first examination after a reset is followed by the next without a pause.
        let backoff_rounds = self.backoff_rounds / 2;
        Some(match has_deletions {
            true => backoff_rounds.min(BACKOFF_ROUNDS_MAX),
            false if is_silent || is_resting => backoff_rounds.min(slow_rounds),
            false => slow_rounds,
        })
    }
}

fn are_writes_few(tree: &Tree, since: u64) -> bool {
    tree.last_sequence().saturating_sub(since) <= tree.size().keys / FEW_WRITES_SHARE
}
