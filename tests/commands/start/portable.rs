//! Stores and the command line where io_uring is refused, as under Docker's default profile.

use super::refuse_system_call;
use crate::process::{PINION, Server, assert_refused, run, scratch, server, text};
use crate::shortages::until;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

const FALLBACK: &str = "falling back to portable I/O";

pub(crate) fn without_io_uring(mut command: Command) -> Command {
    for call in [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register] {
        refuse_system_call(&mut command, call);
    }
    command
}

/// Runs a command that must succeed without io_uring, and returns what it has printed.
fn printed(arguments: &[&str]) -> String {
    let output = without_io_uring(Command::new(PINION)).args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[test]
fn a_store_and_the_command_line_work_without_io_uring() {
    let home = scratch();
    let store = home.path().join("store");
    let start =
        || Server::begin(without_io_uring(server(&store, "127.0.0.1:0", &["--cores", "2"])));
    printed(&["init", "--data-dir", store.to_str().unwrap()]);
    let first = start();
    printed(&["raw", "--connect", &first.address, "put", "greeting", "hello"]);
    printed(&["txn", "--connect", &first.address, "put", "alice", "100"]);
    assert_eq!(printed(&["raw", "--connect", &first.address, "get", "greeting"]), "hello\n");
    // SIGKILL.
    drop(first);
    printed(&["inspect", store.to_str().unwrap(), "verify"]);

    let second = start();
    assert_eq!(printed(&["raw", "--connect", &second.address, "get", "greeting"]), "hello\n");
    assert_eq!(printed(&["txn", "--connect", &second.address, "get", "alice"]), "100\n");
    assert!(second.stop().success());

    // It takes io_uring wherever the machine allows that.
    let on_io_uring = Server::start(&store, &["--cores", "2", "--io", "auto"]);
    assert_eq!(text(&on_io_uring.raw(&["get", "greeting"]).stdout), "hello\n");
}

#[test]
fn a_demo_without_io_uring_is_a_cluster_and_says_what_that_costs() {
    let home = scratch();
    let log = home.path().join("log");
    let mut demo = without_io_uring(Command::new(PINION));
    demo.args(["demo", "--cores", "1", "--stores", "3", "--end-with-parent"]);
    demo.env("TMPDIR", home.path()).stderr(File::create(&log).unwrap());
    let alone = crate::demo::STARTS.lock().unwrap();
    let mut demo = demo.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(demo.stdout.take().unwrap()).lines().map(Result::unwrap);
    let address = |ready: String| ready.split_once("listen=").expect(&ready).1.to_owned();
    let addresses: Vec<_> = lines.take(3).map(address).collect();
    drop(alone);
    printed(&["cluster", "--connect", &addresses[2], "--timeout", "60s", "status", "--wait"]);
    printed(&["raw", "--connect", &addresses[0], "put", "greeting", "hello"]);
    assert_eq!(printed(&["raw", "--connect", &addresses[2], "get", "greeting"]), "hello\n");
    let said = || fs::read_to_string(&log).unwrap();
    assert!(until(|| said().contains(FALLBACK)), "{}", said());
    assert!(said().contains("more processor time") && said().contains("seccomp"), "{}", said());
    let pid = rustix::process::Pid::from_child(&demo);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    assert!(demo.wait().unwrap().success());
}

#[test]
fn io_is_a_flag_a_variable_and_a_setting() {
    let home = scratch();
    let file = home.path().join("settings.toml");
    fs::write(&file, "io = \"portable\"\n").unwrap();
    let chosen = |variable: Option<&str>, flags: &[&str]| {
        let mut print = Command::new(PINION);
        print.args(["config", "print", "--config"]).arg(&file).args(flags);
        let settings = print.envs(variable.map(|io| ("PINION_IO", io))).output().unwrap().stdout;
        text(&settings).lines().find_map(|line| line.strip_prefix("io = ")).unwrap().to_owned()
    };
    assert_eq!(chosen(None, &[]), "\"portable\"");
    assert_eq!(chosen(Some("uring"), &[]), "\"uring\"");
    assert_eq!(chosen(Some("uring"), &["--io", "auto"]), "\"auto\"");
    assert_refused(&run(&["server", "--io", "fast"]), 2, &["auto", "uring", "portable"]);
}
