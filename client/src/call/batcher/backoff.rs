//! Decides whether calls are batched, after the store has skipped many of their parts.

use std::cell::Cell;

/// A batch is in vain if the store skips more than this percentage of its operations. Each skipped
/// one has lost a round trip.
const SKIPPED_PERCENT_MAX: usize = 25;
/// Callers that make their own calls after a batch in vain, at most. Too small: more gets of keys
/// on disk take two round trips. Too large: batching begins late when it pays again.
const PAUSE_MAX: u32 = 4095;

/// Pauses batching while it does not pay.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    /// How many of the next callers do not batch, and how many will not after the next call in
    /// vain.
    pause: Cell<u32>,
    backoff: Cell<u32>,
}

impl Backoff {
    /// Counts a caller, and says whether it joins a batch.
    pub(crate) fn may_batch(&self) -> bool {
        self.pause.replace(self.pause.get().saturating_sub(1)) == 0
    }

    /// Notes the outcome of a batch. The pause doubles with each call in vain. Calls that were
    /// under way when a pause began do not count.
    pub(super) fn note_outcome(&self, asked: usize, answered: usize) {
        if self.pause.get() > 0 {
            return;
        }
        if asked.saturating_sub(answered) * 100 > asked * SKIPPED_PERCENT_MAX {
            self.pause.set(self.backoff.get());
            self.backoff.update(|backoff| (backoff * 2 + 1).min(PAUSE_MAX));
        } else {
            self.backoff.update(|backoff| backoff / 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many gets make their own calls from now on.
    fn paused(backoff: &Backoff) -> usize {
        std::iter::repeat_with(|| backoff.may_batch()).take_while(|may| !may).count()
    }

    #[test]
    fn the_pause_grows_with_calls_in_vain_and_shrinks_with_others() {
        let backoff = Backoff::default();
        let after = |answered| {
            backoff.note_outcome(8, answered);
            paused(&backoff)
        };
        assert_eq!([5, 5, 5, 5].map(after), [0, 1, 3, 7]);
        assert_eq!([6, 8, 0].map(after), [0, 0, 3]);
        assert_eq!([0; 20].map(after).last(), Some(&(PAUSE_MAX as usize)));
    }

    #[test]
    fn calls_that_are_in_vain_together_make_a_short_pause() {
        let backoff = Backoff::default();
        (0..20).for_each(|_| backoff.note_outcome(8, 0));
        assert_eq!(paused(&backoff), 1);
    }
}
