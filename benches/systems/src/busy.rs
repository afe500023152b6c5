//! Busy loops that compete with a benchmark for the processors.

use crate::server::Server;
use crate::shell;
use anyhow::Result;
use rustix::thread::{CpuSet, sched_getaffinity};

/// Runs one busy loop on each processor that this thread may use, until the result is dropped. The
/// loops have the same priority as the benchmark.
///
/// Each loop has a session of its own, as an unrelated program has, because the scheduler may share
/// a processor by sessions ("The autogroup feature" in sched(7)).
pub(crate) fn start() -> Result<Vec<Server>> {
    processors(&sched_getaffinity(None)?).into_iter().map(start_on).collect()
}

/// Runs one such loop on a processor.
fn start_on(cpu: usize) -> Result<Server> {
    // Ctrl-C does not reach another session, so the kernel kills the loop with this thread.
    let mut command = shell::command("setpriv", ["--pdeathsig", "KILL"]);
    command.args(["taskset", "--cpu-list", &cpu.to_string()]);
    Server::spawn(command.args(["setsid", "sh", "-c", "while :; do :; done"]))
}

fn processors(set: &CpuSet) -> Vec<usize> {
    (0..CpuSet::MAX_CPU).filter(|cpu| set.is_set(*cpu)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores;
    use rustix::process::{Pid, test_kill_process};

    /// This does not call rustix's `getsid`, which panics if the session's id is 0. In a container
    /// a process may inherit such a session.
    fn leads_a_session(process: Pid) -> bool {
        let id = process.as_raw_nonzero().to_string();
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap();
        let (_, after_name) = stat.rsplit_once(')').unwrap();
        after_name.split_whitespace().nth(3) == Some(&id)
    }

    #[test]
    fn each_processor_has_a_loop_in_its_own_session() {
        let loops = start().unwrap();
        let id = |each: &Server| Pid::from_raw(each.id().cast_signed()).unwrap();
        let ids: Vec<_> = loops.iter().map(id).collect();
        let mut used = Vec::new();
        for &id in &ids {
            stores::wait("the loop leads a session", || leads_a_session(id)).unwrap();
            used.extend(processors(&sched_getaffinity(Some(id)).unwrap()));
        }
        assert_eq!(used, processors(&sched_getaffinity(None).unwrap()));
        drop(loops);
        assert!(ids.into_iter().all(|id| test_kill_process(id).is_err()));
    }
}
