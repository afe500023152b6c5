//! Starts under a limit on threads.

use crate::process::{PINION, SETTINGS, assert_refused, found, scratch, text};
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

/// The program as the only one of a user who may have so many threads.
fn with_threads(limit: usize) -> Command {
    let user = fastrand::u32(20_000..60_000).to_string();
    let mut command = Command::new("setpriv");
    command.args(["--ruid", &user, "--bounding-set=-sys_resource,-sys_admin"]);
    command.args(["prlimit", &format!("--nproc={limit}"), PINION]);
    command
}

#[test]
#[ignore = "needs root"]
fn each_limit_that_is_too_low_for_a_start_is_named() {
    for io in ["auto", "portable"] {
        let starts = |limit: &usize| {
            let home = scratch();
            found(home.path());
            let mut command = with_threads(*limit);
            command.args(["server", "--listen", "127.0.0.1:0", "--cpus", "none", "--cores", "2"]);
            command.args(["--io", io, "--config", SETTINGS, "--data-dir"]).arg(home.path());
            let mut store = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
            let is_ready = BufReader::new(store.stdout.take().unwrap()).lines().next().is_some();
            if is_ready {
                store.kill().unwrap();
            }
            let ended = store.wait_with_output().unwrap();
            assert!(!text(&ended.stderr).contains("panicked"), "{}", text(&ended.stderr));
            if !is_ready {
                assert_refused(&ended, 3, &[&format!("`ulimit -u`, which is {limit};")]);
            }
            is_ready
        };
        let enough = (1..100).find(starts).unwrap();
        assert!(enough > 2, "the limit has no effect");
    }
}
