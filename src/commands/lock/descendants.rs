//! Finds and signals all processes below this one.

#![expect(clippy::disallowed_methods, reason = "the guard's process has no core")]

use rustix::process::{Pid, Signal, getpid, kill_process};
use std::fs;

/// Sends a signal to each descendant, parents first. Returns whether any has got it.
pub(super) fn signal(signal: Signal) -> bool {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut others: Vec<_> =
        entries.filter_map(|it| with_parent(it.file_name().to_str()?)).collect();
    let (mut parents, mut is_sent) = (vec![getpid()], false);
    while let Some(next) = parents.pop() {
        for (child, _) in others.extract_if(.., |(_, parent)| *parent == next) {
            // It may have ended, or run as another user.
            is_sent |= kill_process(child, signal).is_ok();
            parents.push(child);
        }
    }
    is_sent
}

/// The process of an entry of `/proc`, and its parent.
fn with_parent(entry: &str) -> Option<(Pid, Pid)> {
    let pid = |digits: &str| Pid::from_raw(digits.parse().ok()?);
    let (process, stat) = (pid(entry)?, fs::read(format!("/proc/{entry}/stat")).ok()?);
    // The state and the parent follow the name, which is in brackets and may have any bytes.
    let fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
    Some((process, pid(fields.split_whitespace().nth(1)?)?))
}
