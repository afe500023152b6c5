//! The processor time of the scheduler. A *stretch* is work that it does without a yield.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Measures stretches.
#[derive(Default)]
pub(crate) struct Stopwatch {
    /// Reading the clock takes longer than an empty heartbeat, so long scenarios leave this off.
    pub(crate) is_on: bool,
    pub(crate) stretches: Vec<Stretch>,
}

#[derive(Clone, Copy)]
pub(crate) struct Stretch {
    /// The virtual time at which the work was due.
    pub(crate) due: Duration,
    pub(crate) took: Duration,
}

impl Stopwatch {
    pub(crate) fn measure<T>(&mut self, due: Duration, work: impl FnOnce() -> T) -> T {
        let begun = self.is_on.then(processor_time);
        let result = work();
        if let Some(begun) = begun {
            self.stretches.push(Stretch { due, took: processor_time().saturating_sub(begun) });
        }
        result
    }
}

/// When one core has done all these stretches, each after the one before and none before it is due.
pub(crate) fn end_of(stretches: &[Stretch]) -> Duration {
    stretches.iter().fold(Duration::ZERO, |end, stretch| end.max(stretch.due) + stretch.took)
}

/// The longest stretch of runs that did the same work, where each stretch counts with its shortest
/// time. Slow code is slow in each run; the host of a virtual machine disturbs other stretches each
/// time.
pub(crate) fn longest(runs: &[Vec<Stretch>]) -> Duration {
    let dues = |run: &[Stretch]| -> Vec<Duration> {
        run.iter().map(|stretch| stretch.due.saturating_sub(run[0].due)).collect()
    };
    assert!(runs.iter().all(|run| dues(run) == dues(&runs[0])), "the runs differ");
    let least = |index: usize| runs.iter().map(|run| run[index].took).min();
    (0..runs[0].len()).filter_map(least).max().unwrap_or_default()
}

/// This thread's processor time, so that other work on the machine does not count.
pub(crate) fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let part = |part: i64| u64::try_from(part).unwrap_or_default();
    Duration::new(part(time.tv_sec), u32::try_from(time.tv_nsec).unwrap_or_default())
}
