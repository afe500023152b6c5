//! Stores and the command line where io_uring is refused, as under Docker's default profile.

use super::refuse_system_call;
use crate::cluster::cluster;
use crate::process::{PINION, Server, assert_refused, found, run, scratch, server, text};
use crate::shortages::until;
use pinion_harness::server::free_port;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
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
fn a_demo_without_io_uring_is_a_cluster_and_says_why() {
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
    assert!(said().contains("is as durable") && said().contains("seccomp"), "{}", said());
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
        text(&settings).lines().find(|line| line.contains("io = ")).unwrap().to_owned()
    };
    assert_eq!(chosen(None, &[]), "io = \"portable\"");
    assert_eq!(chosen(Some("uring"), &[]), "io = \"uring\"");
    assert_eq!(chosen(Some("uring"), &["--io", "auto"]), "#io = \"auto\"");
    assert_refused(&run(&["server", "--io", "fast"]), 2, &["auto", "uring", "portable"]);
}

#[test]
fn a_store_that_has_fallen_back_names_the_portable_backend() {
    let (home, status) = (scratch(), format!("127.0.0.1:{}", free_port().unwrap()));
    let directory = home.path().join("store");
    found(&directory);
    let flags = ["--io", "auto", "--cores", "2", "--status", &status];
    let store = Server::begin(without_io_uring(server(&directory, "127.0.0.1:0", &flags)));
    assert_listed(&store, &[Some("portable")]);
    assert_metric(&status, "portable");
}

#[test]
#[ignore = "needs io_uring"]
fn each_store_that_is_up_names_its_own_backend() {
    let (home, status) = (scratch(), format!("127.0.0.1:{}", free_port().unwrap()));
    let flags = ["--io", "uring", "--cores", "2", "--status", &status];
    let first = Server::start(&home.path().join("1"), &flags);
    let second =
        Server::start(&home.path().join("2"), &["--io", "portable", "--join", &first.address]);
    assert_listed(&second, &[Some("io_uring"), Some("portable")]);
    assert_metric(&status, "io_uring");
    drop(second);
    assert_listed(&first, &[Some("io_uring"), None]);
}

/// Waits until `cluster stores` lists these backends, in JSON and after the released columns.
fn assert_listed(store: &Server, backends: &[Option<&str>]) {
    let objects = || text(&cluster(store, "stores --output json").stdout);
    let field = |line: &str| line.parse::<Value>().unwrap().get("io_backend").unwrap().clone();
    let is_listed = || objects().lines().map(field).collect::<Value>() == json!(backends);
    assert!(until(is_listed), "{}", objects());

    let table = || text(&cluster(store, "stores").stdout);
    let headings = "store state regions leads cores uptime version addresses labels io";
    assert!(table().split_whitespace().take(10).eq(headings.split(' ')), "{}", table());
    let is_shown = || {
        let expected = backends.iter().map(|backend| backend.or(Some("-")));
        table().lines().skip(1).map(|row| row.split_whitespace().nth(9)).eq(expected)
    };
    assert!(until(is_shown), "{}", table());
}

/// Waits until the metrics of a store's two cores name just this backend.
fn assert_metric(status: &str, backend: &str) {
    const NAME: &str = "pinion_io_backend_info";
    let series = || -> Vec<String> {
        let mut stream = TcpStream::connect(status).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.filter(|line| line.starts_with(NAME)).collect()
    };
    let expected = [0, 1].map(|core| format!(r#"{NAME}{{core="{core}",backend="{backend}"}} 1"#));
    assert!(until(|| series() == expected), "{:?}", series());
}
