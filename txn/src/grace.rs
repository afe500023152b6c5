//! Time for a two-phase commit that readers keep pushing to a later timestamp.
//!
//! A serializable transaction validates its reads again after each push. If that takes longer than
//! readers wait, it never commits. So a commit that was refused for a push gets a *grace period*,
//! in which readers wait before they push again. Each further refusal doubles it.
//!
//! Times are milliseconds of the driver's monotonic clock.

use pinion_types::Timestamp;
use std::collections::VecDeque;

/// The first grace period: a few round trips.
const FIRST_MS: u64 = 20;
/// The longest one. Readers wait so long for a client that has died, as they do for its other
/// locks.
const LONGEST_MS: u64 = 2560;
/// Transactions that are remembered at most. One that is forgotten begins with the first period.
const REMEMBERED_MAX: usize = 64;

/// The grace periods of a region's transactions.
#[derive(Default)]
pub struct GracePeriods(VecDeque<Period>);

struct Period {
    start_ts: Timestamp,
    length_ms: u64,
    ends_ms: u64,
}

impl GracePeriods {
    /// Begins a period for a transaction whose commit timestamp was too low.
    pub fn grant(&mut self, start_ts: Timestamp, now_ms: u64) {
        let index = self.0.iter().position(|period| period.start_ts == start_ts);
        let last = index.and_then(|index| self.0.remove(index));
        let length_ms = last.map_or(FIRST_MS, |last| LONGEST_MS.min(2 * last.length_ms));
        if self.0.len() == REMEMBERED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Period { start_ts, length_ms, ends_ms: now_ms + length_ms });
    }

    /// How long a reader waits before it pushes a transaction.
    pub fn left_ms(&self, start_ts: Timestamp, now_ms: u64) -> u64 {
        let period = self.0.iter().find(|period| period.start_ts == start_ts);
        period.map_or(0, |period| period.ends_ms.saturating_sub(now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_doubles_the_period_up_to_the_longest() {
        let (mut periods, pushed) = (GracePeriods::default(), Timestamp(1));
        let lengths = [0; 9].map(|now_ms| {
            periods.grant(pushed, now_ms);
            periods.left_ms(pushed, now_ms)
        });
        assert_eq!(lengths, [20, 40, 80, 160, 320, 640, 1280, 2560, 2560]);
        assert_eq!(periods.left_ms(pushed, 3000), 0);
        assert_eq!(periods.left_ms(Timestamp(2), 0), 0);
        (2..100).for_each(|other| periods.grant(Timestamp(other), 0));
        assert_eq!(periods.0.len(), REMEMBERED_MAX);
    }
}
