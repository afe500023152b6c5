//! The files, memory and processors that Linux gives this process.

use crate::os::cgroup::Cgroups;
use crate::os::{memory, process};
use std::io;
use std::time::Duration;

/// Lets this process open as many files as the system allows it to, and returns how many that are.
/// Shells and service managers set a lower limit, which is for programs that know no other.
///
/// # Errors
/// When the system does not tell the limit or refuses to raise it.
pub fn raise_open_files() -> io::Result<u64> {
    process::raise_open_files()
}

/// Bytes of memory that this process may use: the machine's, or less where a control group (a
/// container, a systemd unit) has a limit.
pub fn memory_bytes() -> u64 {
    memory::available_bytes()
}

/// The quota of processor time that a control group gives this process, in processors, rounded
/// down; `None` without a quota.
pub fn processor_quota() -> Option<usize> {
    Cgroups::own().processor_quota()
}

/// How much the quotas of this process's control groups have held it back.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Throttling {
    /// The periods in which a quota was used up.
    pub periods: u64,
    /// How long threads have waited for the next period, added up over the processors.
    pub time: Duration,
}

/// Reads those figures from the kernel's files, so no core may call it.
pub fn throttling() -> Throttling {
    Cgroups::own().throttling()
}

/// The same quota in thousandths of a processor.
pub fn processor_quota_millis() -> Option<usize> {
    Cgroups::own().processor_quota_millis()
}

/// The processors that this process may run on; none where the system does not tell.
pub fn allowed_processors() -> Vec<usize> {
    process::allowed_processors().unwrap_or_default()
}
