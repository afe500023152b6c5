//! What `/proc` tells about other processes. It may be absent, belong to another PID namespace, or
//! hide processes: under `hidepid`, even one of the same user is hidden if it is not dumpable.

#![expect(clippy::disallowed_methods, reason = "no core calls this")]

use super::descendants::Process;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// The kernel's bound on `pid_max`.
const IDS_MAX: u32 = 1 << 22;

/// A path that runs this program.
pub(super) fn own_program() -> PathBuf {
    let file = Path::new("/proc/self/exe");
    if file.exists() {
        return file.to_owned();
    }
    // A name without a slash would be looked up in PATH.
    Path::new(".").join(OsStr::from_bytes(rustix::param::linux_execfn().to_bytes()))
}

/// The processes that `/proc` shows.
pub(super) fn processes() -> Vec<Process> {
    if !has_own_ids() {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter_map(read).collect()
}

/// Whether a process is known to run, or to wait for a processor or a disk.
pub(super) fn is_busy(id: u32) -> bool {
    has_own_ids() && read(id).is_some_and(|process| matches!(process.state, 'R' | 'D'))
}

/// Whether [`processes`] may lack some.
pub(super) fn may_hide() -> bool {
    let Ok(mounts) = fs::read("/proc/self/mounts") else { return true };
    let hides = |line: &str| line.split(' ').nth(1) == Some("/proc") && line.contains("hidepid=");
    !has_own_ids() || String::from_utf8_lossy(&mounts).lines().any(hides)
}

/// All ids of processes are below this one.
pub(super) fn ids_end() -> u32 {
    let text = fs::read_to_string("/proc/sys/kernel/pid_max").unwrap_or_default();
    text.trim().parse().unwrap_or(IDS_MAX)
}

/// Whether the ids in `/proc` are those of this process's namespace.
fn has_own_ids() -> bool {
    fs::read_link("/proc/self").is_ok_and(|id| id == Path::new(&std::process::id().to_string()))
}

fn read(id: u32) -> Option<Process> {
    let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
    // The fields follow the name, which is in brackets and may have any bytes.
    let fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
    let mut fields = fields.split_whitespace();
    let (state, parent) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    Some(Process { id, group: fields.next()?.parse().ok()?, parent, state })
}
