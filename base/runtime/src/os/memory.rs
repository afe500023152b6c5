//! How much memory this process may use.

use super::cgroup::Cgroups;

/// The machine's memory in bytes, or the lowest limit of the process's control groups.
pub(crate) fn available_bytes() -> u64 {
    let machine = rustix::system::sysinfo();
    let installed = machine.totalram.saturating_mul(u64::from(machine.mem_unit.max(1)));
    Cgroups::own().memory_bytes().map_or(installed, |limit| limit.min(installed))
}
