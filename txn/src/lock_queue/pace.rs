//! How fast a lock's queue moves, and whether a waiter can finish in its time.
//!
//! In a queue that is longer than its waiters' timeout, the oldest waiter has no time left for its
//! work, so nobody commits. Such a queue must shed load, as in Protego (Cho et al., NSDI 2023).
//!
//! The estimate of a hold is the mean of the recent ones, where the longest quarter is cut down to
//! the next longest. So one slow owner changes nothing, and the estimate errs on the short side.

use std::collections::VecDeque;

/// Holds that the estimate needs, and that it uses at most.
const HOLDS_MIN: usize = 3;
const HOLDS_MAX: usize = 32;
/// A waiter must have this part of its wait to spare, because holds vary and the answer to its
/// commit takes time. Smaller: more owners run out of time. Larger: queues are shorter.
const SPARE_DIVISOR: u64 = 4;

/// The recent holds of a key: the times from getting its lock to passing it on.
#[derive(Debug, Default)]
pub struct Pace {
    holds_ms: VecDeque<u32>,
    /// `None` until there are enough holds.
    estimate_us: Option<u64>,
    /// When the present hold began.
    begun_ms: u64,
    /// Nobody who has joined the queue waits beyond this time.
    latest_deadline_ms: u64,
}

/// A waiter's position in a queue.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// Holds before its own, including the present one.
    pub ahead: usize,
    /// Waiters that come after it.
    pub behind: usize,
    /// When it joined the queue.
    pub since_ms: u64,
    /// When its transaction must have ended, if there is such a time.
    pub deadline_ms: Option<u64>,
}

impl Pace {
    /// Notes that a waiter has joined the queue.
    pub fn note_waiter(&mut self, deadline_ms: Option<u64>) {
        self.latest_deadline_ms = self.latest_deadline_ms.max(deadline_ms.unwrap_or(u64::MAX));
    }

    /// Notes that the key has a new owner.
    pub fn begin_hold(&mut self, now_ms: u64) {
        self.begun_ms = now_ms;
    }

    /// Notes that the owner has passed the key on.
    pub fn end_hold(&mut self, now_ms: u64) {
        if self.holds_ms.len() == HOLDS_MAX {
            self.holds_ms.pop_front();
        }
        let held_ms = now_ms.saturating_sub(self.begun_ms);
        self.holds_ms.push_back(u32::try_from(held_ms).unwrap_or(u32::MAX));
        let count = self.holds_ms.len();
        if count < HOLDS_MIN {
            return;
        }
        let mut holds_ms: Vec<u64> = self.holds_ms.iter().copied().map(u64::from).collect();
        // The clock counts whole milliseconds, so equal holds can differ by one.
        let longest_ms = *holds_ms.select_nth_unstable((count - 1) * 3 / 4).1 + 1;
        let sum_ms: u64 = holds_ms.iter().map(|hold_ms| longest_ms.min(*hold_ms)).sum();
        self.estimate_us = Some(1000 * sum_ms / count as u64);
    }

    /// Whether a waiter has time for the wait ahead and its own hold. Without an estimate it has.
    pub fn fits(&self, position: Position, now_ms: u64) -> bool {
        let Position { ahead, behind, since_ms, deadline_ms } = position;
        let Some((hold_us, deadline_ms)) = self.estimate_us.zip(deadline_ms) else { return true };
        let span_us = |from_ms: u64, to_ms: u64| to_ms.saturating_sub(from_ms).saturating_mul(1000);
        let span_of_holds = |count: usize| hold_us.saturating_mul(count as u64);
        let served_us = span_us(self.begun_ms, now_ms).min(hold_us);
        // Those ahead leave at their deadlines, whether or not they have got the key.
        let wait_us = span_of_holds(ahead)
            .saturating_sub(served_us)
            .min(span_us(now_ms, self.latest_deadline_ms));
        // After a slow owner, a short queue has waited long, and needs little to spare.
        let spare_us =
            (wait_us + span_us(since_ms, now_ms).min(span_of_holds(behind))) / SPARE_DIVISOR;
        wait_us + hold_us + spare_us <= span_us(now_ms, deadline_ms)
    }
}
