//! Commands as the first process of a PID namespace, under a CPU quota, and with a `/proc` that
//! hides processes.

use super::backup::{done, wait_for};
use super::lock::{BackgroundCommand, with_default_signals};
use super::process::{PINION, Server, assert_refused, found, scratch};
use pinion_harness::server::free_port;
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{Write as _, read_to_string};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

const OWN_PROC: &str = "mount -t proc proc /proc";
const OTHER_STORE: &str =
    "server --data-dir other --listen 127.0.0.1:0 --cores 1 --cpus none --memory 64M";

/// The program in namespaces of its own.
struct Container {
    running: BackgroundCommand,
    /// Its id outside of the namespace.
    id: i32,
}

impl Container {
    /// Runs the script `setup`, and then the program without capabilities.
    fn start(home: &Path, server: &Server, setup: &str, arguments: &[&str]) -> Self {
        let script = format!(
            "read id rest < /proc/self/stat; echo $id; {setup}
             exec setpriv --bounding-set=-all --inh-caps=-all \"$0\" \"$@\""
        );
        let mut command = Command::new("unshare");
        command.args(["--pid", "--mount", "--kill-child", "sh", "-ec", &script, PINION]);
        command.args(arguments).current_dir(home).env("PINION_CONNECT", &server.address);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = BackgroundCommand::start(with_default_signals(&mut command));
        Self { id: running.line().parse().unwrap(), running }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.id).unwrap(), signal).unwrap();
    }

    /// Whether the program has a handler for SIGTERM.
    fn has_begun(&self) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id)).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:\t")).unwrap();
        u64::from_str_radix(caught, 16).unwrap() & (1 << (libc::SIGTERM - 1)) != 0
    }

    /// Whether the command takes signals itself. Its thread for them shows that.
    fn takes_signals(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id)).unwrap().flatten();
        let mut names = threads.flat_map(|thread| fs::read(thread.path().join("comm")));
        names.any(|name| name == b"signals\n")
    }
}

#[test]
#[ignore = "needs mounts"]
fn signals_end_the_first_process_as_they_end_any_other() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let start = |line: &str| {
        let arguments: Vec<_> = line.split(' ').collect();
        let container = Container::start(home, server, OWN_PROC, &arguments);
        wait_for(|| container.has_begun());
        container
    };
    let lease = done(home, server, "lease grant 1h");
    for (line, signal) in [
        ("watch key", Signal::TERM),
        (&format!("lease keep-alive {}", lease.trim()), Signal::INT),
        ("shell", Signal::HUP),
    ] {
        let container = start(line);
        container.signal(signal);
        assert_refused(&container.running.end(), 128 + signal.as_raw(), &[]);
    }

    found(&home.join("other"));
    for (signal, status, said) in [(Signal::TERM, 0, "stopping"), (Signal::QUIT, 131, "SIGQUIT")] {
        let mut store = start(OTHER_STORE);
        assert!(store.running.line().starts_with("ready ") && store.takes_signals());
        store.signal(Signal::HUP);
        store.signal(signal);
        assert_refused(&store.running.end(), status, &[said]);
    }

    let follower = start("backup follow backups");
    wait_for(|| follower.takes_signals());
    follower.signal(Signal::TERM);
    assert_refused(&follower.running.end(), 0, &[]);
}

#[test]
#[ignore = "needs mounts"]
fn a_lock_as_the_first_process_reaps_orphans() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let setup = format!("{OWN_PROC}; sleep 600 & export ORPHAN=$!");
    let script = "kill $ORPHAN; while test -e /proc/$ORPHAN; do sleep 0.01; done; exit 7";
    let holder = Container::start(home, server, &setup, &["lock", "job", "--", "sh", "-c", script]);
    assert_refused(&holder.running.end(), 7, &[]);
}

#[test]
#[ignore = "needs mounts"]
fn a_lock_signals_the_processes_that_proc_does_not_show() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    // A process that may not read its own program is not dumpable.
    fs::copy("/bin/sh", home.join("sh")).unwrap();
    fs::set_permissions(home.join("sh"), fs::Permissions::from_mode(0o111)).unwrap();
    let script = "exec 3<&0; (trap 'echo child; exit' TERM; echo up; read line <&3) & wait";
    let arguments = ["lock", "job", "--ttl", "1h", "--", "./sh", "-c", script];
    for setup in [
        "mount -t proc -o hidepid=2,gid=1 proc /proc",
        "mount -t proc -o hidepid=1,gid=1 proc /proc",
        "mount -t tmpfs none /proc",
        // It keeps the `/proc` of another namespace.
        "true",
    ] {
        let mut holder = Container::start(home, server, setup, &arguments);
        assert_eq!(holder.running.line(), "up", "{setup}");
        holder.signal(Signal::TERM);
        assert_eq!(holder.running.line(), "child", "{setup}");
        assert_refused(&holder.running.end(), 143, &[]);
    }
}

#[test]
#[ignore = "needs mounts"]
fn the_counters_of_a_quota_follow_the_kernel_and_never_fall() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    found(&home.join("other"));
    fs::create_dir(home.join("groups")).unwrap();
    let setup = format!(
        "{OWN_PROC}; echo 0::/ > own; mount --bind own /proc/1/cgroup
         mount --bind groups /sys/fs/cgroup"
    );
    let status = format!("127.0.0.1:{}", free_port().unwrap());
    let arguments: Vec<_> = OTHER_STORE.split(' ').chain(["--status", &status]).collect();
    let mut store = Container::start(home, server, &setup, &arguments);
    assert!(store.running.line().starts_with("ready "));
    let counters = || -> Vec<String> {
        let mut stream = TcpStream::connect(&status).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let page = read_to_string(stream).unwrap();
        let lines = page.lines().filter_map(|line| line.strip_prefix("pinion_cpu_throttled_"));
        lines.map(str::to_owned).collect()
    };
    wait_for(|| counters() == ["periods_total 0", "seconds_total 0"]);
    let file = home.join("groups/cpu.stat");
    fs::write(&file, "nr_periods 9\nnr_throttled 4\nthrottled_usec 250000\n").unwrap();
    assert_eq!(counters(), ["periods_total 4", "seconds_total 0.25"]);
    fs::remove_file(file).unwrap();
    assert_eq!(counters(), ["periods_total 4", "seconds_total 0.25"]);
}
