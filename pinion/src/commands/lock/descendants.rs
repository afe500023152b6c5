//! Finds, signals and reaps the processes below this one.
//!
//! `/proc` may [hide](super::procfs) some of them. But the kernel always says whether an id is that
//! of a child, and a hidden process becomes a child when its ancestors have ended.

#![expect(clippy::disallowed_methods, reason = "no core calls this")]

use super::procfs;
use pinion_console::exit;
use rustix::process::{WaitOptions, WaitStatus, wait};
use std::collections::BTreeSet;
use std::time::Duration;

const KILL_EVERY: Duration = Duration::from_millis(2);
/// The search for hidden children tries so many ids before it reports any. That takes a few
/// milliseconds, and all ids may take seconds.
const SEARCH_IDS: u16 = 16_384;

/// A process that was found.
pub(super) struct Process {
    pub(super) id: u32,
    pub(super) group: u32,
    pub(super) parent: u32,
    /// The letter of proc(5).
    pub(super) state: char,
}

impl Process {
    /// The child with this id, even if `/proc` hides it. Unless it has ended, it counts as asleep.
    pub(super) fn child(id: u32) -> Option<Self> {
        // 0 is the parent of the first process. Some kernels take it for any child.
        if id == 0 {
            return None;
        }
        let state = if has_ended(libc::P_PID, id)? { 'Z' } else { 'S' };
        // SAFETY: the call takes no pointer.
        let group = unsafe { libc::getpgid(id.cast_signed()) }.cast_unsigned();
        Some(Self { id, group, parent: std::process::id(), state })
    }

    fn can_be_killed(&self) -> bool {
        self.state != 'Z' && send(self.id, 0)
    }
}

/// Whether one of the children that waitid(2) selects has ended. `None` if there is no such child.
fn has_ended(kind: libc::idtype_t, id: u32) -> Option<bool> {
    let options = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: zeroes are a valid `siginfo_t`, and the call sets its `si_pid`.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        (libc::waitid(kind, id, &raw mut info, options) == 0).then(|| info.si_pid() != 0)
    }
}

/// The descendants, parents first, without `spared` and their descendants. It has `child` even if
/// that is hidden. It searches for other hidden children only if it would have nothing to kill.
pub(super) fn list(child: Option<u32>, spared: &[u32]) -> Vec<Process> {
    let mut found = list_known(child, spared);
    let has_children = has_ended(libc::P_ALL, 0).is_some();
    if has_children && !found.iter().any(Process::can_be_killed) && procfs::may_hide() {
        found.extend(first_hidden_children(spared));
    }
    found
}

/// Searches until a step finds children to kill, or until a child has ended. That one may have
/// been the last, which the caller learns when it reaps.
fn first_hidden_children(spared: &[u32]) -> Vec<Process> {
    for step in search() {
        let is_wanted = |child: &Process| !spared.contains(&child.id) && child.can_be_killed();
        let children: Vec<_> = step.filter(is_wanted).collect();
        if !children.is_empty() || has_ended(libc::P_ALL, 0) != Some(false) {
            return children;
        }
    }
    Vec::new()
}

/// The ids of the descendants, with all hidden children.
pub(super) fn all_ids() -> Vec<u32> {
    let mut found = list_known(None, &[]);
    if procfs::may_hide() {
        found.extend(search().flatten());
    }
    found.iter().map(|process| process.id).collect()
}

fn list_known(child: Option<u32>, spared: &[u32]) -> Vec<Process> {
    let mut others = procfs::processes();
    let mut hidden: BTreeSet<_> = others.iter().map(|other| other.parent).chain(child).collect();
    for other in &others {
        hidden.remove(&other.id);
    }
    others.extend(hidden.into_iter().filter_map(Process::child));
    others.retain(|other| !spared.contains(&other.id));
    let (mut parents, mut found) = (vec![std::process::id()], Vec::new());
    while let Some(next) = parents.pop() {
        for child in others.extract_if(.., |other| other.parent == next) {
            parents.push(child.id);
            found.push(child);
        }
    }
    found
}

/// Tries every id, in steps. The kernel gives out ids in a cycle of a length that may be unknown,
/// so the search goes up from this process's id and from 1 in turns.
fn search() -> impl Iterator<Item = impl Iterator<Item = Process>> {
    let (own, step) = (std::process::id(), usize::from(SEARCH_IDS));
    let mut firsts: Vec<_> = (own..procfs::ids_end()).step_by(step).collect();
    firsts.extend((1..own).step_by(step));
    firsts.sort_by_key(|first| first.checked_sub(own).unwrap_or(*first));
    let children = |first| (first..first + u32::from(SEARCH_IDS)).filter_map(Process::child);
    firsts.into_iter().map(children)
}

/// Returns whether the process has got the signal. It may have ended, or run as another user.
pub(super) fn send(id: u32, signal: i32) -> bool {
    // Other numbers stand for groups of processes.
    let is_process = id.cast_signed() > 0;
    // SAFETY: the call takes no pointer.
    is_process && unsafe { libc::kill(id.cast_signed(), signal) == 0 }
}

/// Kills the descendants that this process may kill, and waits for their end.
pub(super) fn kill_all(child: Option<u32>, spared: &[u32]) {
    loop {
        let mut was_any_alive = false;
        for process in list(child, spared) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_is_no_process() {
        assert!(Process::child(0).is_none());
        // Signal 0 is only a question.
        assert!(!send(0, 0));
        assert!(send(std::process::id(), 0));
    }
}
