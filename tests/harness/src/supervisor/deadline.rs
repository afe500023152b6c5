//! One deadline for all waits of a test program: for children, pipes, threads and channels.
//!
//! Each test has its own thread, and the main thread sleeps until one of them ends. If it never
//! wakes, all running tests hang. The watchdog then kills the program's descendants. That ends most
//! waits, so the tests print their logs, and later tests still run. If it does not help, the
//! watchdog ends the program. The program fails in both cases.

use rustix::process::{Pid, Signal, kill_process};
use std::fs::{read_dir, read_to_string};
use std::io::Write as _;
use std::time::Duration;

/// The variable that sets another deadline, in seconds.
pub const DEADLINE_VARIABLE: &str = "PINION_TEST_DEADLINE_SECONDS";
/// It is longer than a test's own deadlines, whose messages say more.
const DEADLINE: Duration = crate::server::PATIENCE.saturating_mul(2);
/// The watchdog looks so often within the deadline, and once more before it ends the program.
const LOOKS: u32 = 10;
/// The exit status of a test program with a failed test.
const FAILED: i32 = 101;

/// Starts the watchdog.
pub(super) fn watch() {
    let seconds = std::env::var(DEADLINE_VARIABLE).ok().and_then(|text| text.parse().ok());
    let deadline = seconds.map_or(DEADLINE, Duration::from_secs);
    let watchdog = std::thread::Builder::new().name("watchdog".to_owned());
    watchdog.spawn(move || run(deadline)).expect("a new program can start a thread");
}

fn run(deadline: Duration) {
    let (mut before, mut idle_looks) = (None, 0);
    loop {
        std::thread::sleep(deadline / LOOKS);
        let now = sleeps_of_main_thread();
        idle_looks = if now.is_some() && now == before { idle_looks + 1 } else { 0 };
        before = now;
        if idle_looks == LOOKS {
            fail(deadline);
        } else if idle_looks > LOOKS {
            say("error: the tests still wait, so the test program ends");
            kill(&descendants());
            std::process::exit(FAILED);
        }
    }
}

/// `None` if the kernel does not count them, as in some sandboxes.
fn sleeps_of_main_thread() -> Option<u64> {
    let status = read_to_string("/proc/self/status").ok()?;
    let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
    count.trim().parse().ok().filter(|count| *count > 0)
}

/// Says what waits, kills the descendants, and makes the program fail even if its tests then pass.
fn fail(deadline: Duration) {
    extern "C" fn exit_with_failure() {
        say("error: a test has missed its deadline; see above");
        // SAFETY: the call takes no memory.
        unsafe { libc::_exit(FAILED) }
    }
    // SAFETY: the handler does not call `exit` again.
    unsafe { libc::atexit(exit_with_failure) };
    say(&format!("\nerror: no test has ended for {deadline:?} ({DEADLINE_VARIABLE})"));
    for name in of_each_thread("self", "comm") {
        say(&format!("  thread {}", name.trim_end()));
    }
    let processes = descendants();
    for process in &processes {
        let line = read_to_string(format!("/proc/{process}/cmdline")).unwrap_or_default();
        say(&format!("  killing process {process}: {}", line.replace('\0', " ").trim_end()));
    }
    kill(&processes);
}

/// The ids of the program's children, of their children, and so on.
fn descendants() -> Vec<String> {
    let (mut found, mut parents) = (Vec::new(), vec!["self".to_owned()]);
    while let Some(parent) = parents.pop() {
        for children in of_each_thread(&parent, "children") {
            found.extend(children.split_whitespace().map(str::to_owned));
            parents.extend(children.split_whitespace().map(str::to_owned));
        }
    }
    found
}

/// The text of a file of proc(5), for each thread of a process.
fn of_each_thread(process: &str, file: &str) -> Vec<String> {
    let threads = read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| read_to_string(thread.path().join(file)).ok()).collect()
}

fn kill(processes: &[String]) {
    for process in processes.iter().filter_map(|id| Pid::from_raw(id.parse().ok()?)) {
        // It may have ended meanwhile.
        let _ = kill_process(process, Signal::KILL);
    }
}

/// Unlike `eprintln!`, this passes the capture of a test's output, and never panics.
fn say(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}
