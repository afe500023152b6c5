//! Reads the kernel's figures for this process and its machine. Stores and benchmarks report them.
//!
//! None of this may run on a core: reading `/proc/stat` takes milliseconds on a large machine.

#![expect(clippy::disallowed_methods, reason = "it runs on threads for which no call waits")]

use pinion_runtime::usage::UsageMeter;
use pinion_runtime::{Instant, now, random_u64};
use rustix::time::{ClockId, clock_gettime};
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

/// How often a [`PauseDetector`] must look. It may take a pause for shorter by this much.
pub const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A thread that wakes up later than this was paused.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The unit of `/proc/stat`.
const TICK_US: u64 = 10_000;

/// Notices that the process does not run. Its thread uses no disk, so a slow disk is no pause.
pub struct PauseDetector {
    /// Tells the counters of one start from those of the next.
    incarnation: u64,
    meter: UsageMeter,
    paused: Duration,
    resumed: Instant,
}

impl PauseDetector {
    /// Begins to watch the calling thread.
    pub fn begin() -> Self {
        let meter = UsageMeter::begin();
        Self { incarnation: random_u64(), meter, paused: Duration::ZERO, resumed: now() }
    }

    /// Counts a pause if the last look is too long ago. Waiting for a processor is no pause.
    pub fn look(&mut self) {
        let usage = self.meter.read(0);
        let late = usage.elapsed.saturating_sub(usage.busy + LOOK_EVERY);
        if late >= PAUSE_MIN {
            self.paused += late;
            self.resumed = now();
        }
    }

    /// Goes on after a time in which the thread did not mean to look.
    pub fn skip(&mut self) {
        self.meter = UsageMeter::begin();
    }

    /// The line `host name=number ...` of the statistics.
    pub fn line(&self) -> String {
        // Stores in different containers may have the same process id.
        static PROCESS: LazyLock<u64> = LazyLock::new(random_u64);
        let processor = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        format!(
            "host life={} process={} clock_us={} process_us={} paused_us={} resumed_us={} \
             stolen_us={} throttled_us={}",
            self.incarnation,
            *PROCESS,
            now().since(Instant::default()).as_micros(),
            processor.unwrap_or_default().as_micros(),
            self.paused.as_micros(),
            self.resumed.since(Instant::default()).as_micros(),
            stolen_us(&stat).unwrap_or(0),
            pinion_runtime::resources::throttling().time.as_micros(),
        )
    }
}

/// The time that the hypervisor has taken from a processor, on average.
fn stolen_us(stat: &str) -> Option<u64> {
    let mut lines = stat.lines().take_while(|line| line.starts_with("cpu"));
    let ticks: u64 = lines.next()?.split_whitespace().nth(8)?.parse().ok()?;
    ticks.checked_mul(TICK_US)?.checked_div(lines.count() as u64)
}

/// The type of the filesystem that holds a directory, such as `ext4`.
pub fn filesystem(directory: &Path) -> Option<String> {
    let mounts = std::fs::read("/proc/self/mounts").ok()?;
    mounted_at(&String::from_utf8_lossy(&mounts), &directory.canonicalize().ok()?)
}

fn mounted_at(mounts: &str, directory: &Path) -> Option<String> {
    let above = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let (point, kind) = (fields.next()?.replace("\\040", " "), fields.next()?);
        directory.starts_with(&point).then_some((point.len(), kind))
    });
    // Of several mounts at one point, the last one is visible.
    above.max_by_key(|(length, _)| *length).map(|(_, kind)| kind.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stolen_time_is_the_average_of_the_processors() {
        assert_eq!(stolen_us("cpu  1 2 3 4 5 6 7 8 9\ncpu0 1\ncpu1 1\nintr 5"), Some(40_000));
        assert_eq!(stolen_us("cpu  1 2 3 4\ncpu0 1"), None);
    }

    #[test]
    fn the_nearest_visible_mount_has_the_directory() {
        let mounts = "a / ext4 rw\nb /my\\040data xfs rw\nc /my\\040data tmpfs rw\nd /my zfs rw";
        assert_eq!(mounted_at(mounts, "/my data/1".as_ref()).unwrap(), "tmpfs");
        assert_eq!(mounted_at(mounts, "/mydata".as_ref()).unwrap(), "ext4");
    }
}
