//! Finds, signals and reaps the processes below this one.

#![expect(clippy::disallowed_methods, reason = "no core calls this")]

use pinion_common::exit;
use rustix::process::{WaitOptions, WaitStatus, wait};
use std::fs;
use std::time::Duration;

const KILL_EVERY: Duration = Duration::from_millis(2);

/// A process as `/proc` shows it.
pub(super) struct Process {
    pub(super) id: u32,
    pub(super) group: u32,
    parent: u32,
    state: char,
}

impl Process {
    pub(super) fn read(id: u32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        // The fields follow the name, which is in brackets and may have any bytes.
        let fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
        let mut fields = fields.split_whitespace();
        let (state, parent) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        Some(Self { id, group: fields.next()?.parse().ok()?, parent, state })
    }

    /// Whether it runs, or waits for a processor or a disk.
    pub(super) fn is_busy(&self) -> bool {
        matches!(self.state, 'R' | 'D')
    }
}

/// The descendants, parents first, without `spared` and their descendants.
pub(super) fn list(spared: &[u32]) -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut others: Vec<_> =
        ids.filter(|id| !spared.contains(id)).filter_map(Process::read).collect();
    let (mut parents, mut found) = (vec![std::process::id()], Vec::new());
    while let Some(next) = parents.pop() {
        for child in others.extract_if(.., |other| other.parent == next) {
            parents.push(child.id);
            found.push(child);
        }
    }
    found
}

/// Returns whether the process has got the signal. It may have ended, or run as another user.
pub(super) fn send(id: u32, signal: i32) -> bool {
    // SAFETY: the call takes no pointer.
    unsafe { libc::kill(id.cast_signed(), signal) == 0 }
}

/// Kills the descendants that this process may kill, and waits for their end.
pub(super) fn kill_all(spared: &[u32]) {
    loop {
        let mut was_any_alive = false;
        for process in list(spared) {
            was_any_alive |= send(process.id, libc::SIGKILL) && process.state != 'Z';
        }
        // A child that has just ended may have left a child that the list lacks.
        if !reap(WaitOptions::empty(), |_, _| was_any_alive = true) || !was_any_alive {
            return;
        }
        std::thread::sleep(KILL_EVERY);
    }
}

/// Collects the statuses of children. Returns whether any child is left.
pub(super) fn reap(options: WaitOptions, mut each: impl FnMut(u32, WaitStatus)) -> bool {
    loop {
        match wait(options | WaitOptions::NOHANG) {
            Ok(Some((id, status))) => each(id.as_raw_pid().cast_unsigned(), status),
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

/// Returns a helper's status if it has ended. Continues it if somebody has stopped it.
pub(super) fn check_helper(helper: u32) -> Option<u8> {
    let mut ended = None;
    reap(WaitOptions::UNTRACED, |id, status| {
        if id == helper && status.stopped() {
            send(id, libc::SIGCONT);
        } else if id == helper {
            ended = Some(exit_status(status));
        }
    });
    ended
}

/// The status that a shell gives for the end of a process.
pub(super) fn exit_status(status: WaitStatus) -> u8 {
    let number = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
    number.and_then(|number| number.try_into().ok()).unwrap_or(exit::ERROR)
}
