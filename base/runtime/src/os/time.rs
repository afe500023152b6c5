//! The operating system's clocks.

use rustix::time::ClockId;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[cfg(linux)]
const BOOT_CLOCK: ClockId = ClockId::Boottime;
/// On macOS, this one goes on while the machine sleeps.
#[cfg(not(linux))]
const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// Nanoseconds since the process first asked, by the clock that goes on while the machine sleeps: a
/// lease must not outlast a suspension.
pub(crate) fn monotonic_nanos() -> u64 {
    static START: OnceLock<u64> = OnceLock::new();
    let now = boot_nanos();
    now.saturating_sub(*START.get_or_init(|| now))
}

fn boot_nanos() -> u64 {
    let time = rustix::time::clock_gettime(BOOT_CLOCK);
    let part = |number: i64| u64::try_from(number).unwrap_or(0);
    part(time.tv_sec) * 1_000_000_000 + part(time.tv_nsec)
}

/// Wall-clock time since the Unix epoch.
pub(crate) fn wall_clock() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// This thread's processor time.
pub(crate) fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(ClockId::ThreadCPUTime);
    // It is never negative, and a clock's nanoseconds are less than a second.
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// How long this thread has been ready to run while other threads had the processor. `None` if the
/// kernel does not tell. The file is made in memory, so reading it does not block.
pub(crate) fn run_delay() -> Option<Duration> {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    statistics.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
}
