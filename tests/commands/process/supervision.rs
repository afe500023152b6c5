//! The tests' children have default signals, and their waits have a deadline.

use super::text;
use pinion_harness::stores::wait;
use pinion_harness::supervisor::DEADLINE_VARIABLE;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

const IS_CHILD: &str = "SUPERVISION_TEST_IS_CHILD";

fn is_child() -> bool {
    std::env::var_os(IS_CHILD).is_some()
}

/// The command that runs the calling test in a new process.
fn again() -> Command {
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["--include-ignored", "--exact", std::thread::current().name().unwrap()])
        .env(IS_CHILD, "1");
    test
}

/// Runs the calling test with a short deadline, until it fails and prints all of `said`. On a busy
/// machine the deadline may pass before the test waits.
fn assert_misses_deadline(said: &[&str]) {
    let misses = || {
        let output = again().env(DEADLINE_VARIABLE, "1").output().unwrap();
        let printed = text(&output.stdout) + &text(&output.stderr);
        println!("{printed}");
        assert_eq!(output.status.code(), Some(101));
        said.iter().all(|part| printed.contains(part))
    };
    wait("the test misses its deadline", misses).unwrap();
}

#[test]
fn a_child_inherits_no_ignored_or_blocked_signal() {
    if is_child() {
        // SAFETY: the call takes no memory. The program must still survive a hang-up.
        unsafe { libc::raise(libc::SIGHUP) };
        let status = text(&Command::new("cat").arg("/proc/self/status").output().unwrap().stdout);
        for name in ["SigIgn:", "SigBlk:"] {
            let mask = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            // The C library keeps the signals 32 and 33 for itself.
            assert_eq!(u64::from_str_radix(mask.trim(), 16).unwrap() & !(3 << 31), 0, "{name}");
        }
        return;
    }
    let mut test = again();
    // SAFETY: these calls are safe after a fork, and zeros are a valid set.
    unsafe {
        test.pre_exec(|| {
            let mut all = std::mem::zeroed();
            libc::sigfillset(&raw mut all);
            libc::sigprocmask(libc::SIG_BLOCK, &raw const all, std::ptr::null_mut());
            for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGCHLD] {
                libc::signal(signal, libc::SIG_IGN);
            }
            Ok(())
        });
    }
    let output = test.output().unwrap();
    let said = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
}

#[test]
#[ignore = "needs a full proc"]
fn a_wait_for_a_child_and_its_output_has_a_deadline() {
    if is_child() {
        Command::new("sh").args(["-c", "sleep 200 & wait"]).output().unwrap();
        return;
    }
    assert_misses_deadline(&["no test has ended for 1s", ": sleep 200\n", " 1 passed"]);
}

#[test]
#[ignore = "needs a full proc"]
fn a_wait_for_a_thread_has_a_deadline() {
    if is_child() {
        let sleep = || std::thread::sleep(std::time::Duration::from_secs(200));
        return std::thread::spawn(sleep).join().unwrap();
    }
    assert_misses_deadline(&["thread process::superv", "the tests still wait"]);
}
