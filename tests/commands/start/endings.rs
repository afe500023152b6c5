//! A process ends although its output is not read, or its disk does not answer.

use crate::backup::wait_for;
use crate::process::{PINION, found, run, scratch, server};
use pinion_harness::server::{PATIENCE, free_port};
use rustix::fs::{CWD, Mode, OFlags, fcntl_setfl, mkfifoat};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::io::{self, PipeReader, PipeWriter, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A pipe that takes no further byte.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = io::pipe().unwrap();
    fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
    while writer.write(&[0; 4096]).is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).unwrap();
    (reader, writer)
}

/// A socket that takes no further message, with its name for `NOTIFY_SOCKET`.
fn full_socket() -> (UnixDatagram, String) {
    let name = format!("pinion-{}", fastrand::u64(..));
    let address = SocketAddr::from_abstract_name(&name).unwrap();
    let socket = UnixDatagram::bind_addr(&address).unwrap();
    let is_taken = || {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        sender.send_to_addr(b"", &address).is_ok()
    };
    while is_taken() {}
    (socket, format!("@{name}"))
}

/// A process that is killed when this is dropped.
struct Process(Child);

impl Process {
    fn writing_to(output: &PipeWriter, command: &mut Command) -> Self {
        command.stdout(output.try_clone().unwrap()).stderr(output.try_clone().unwrap());
        Self(command.spawn().unwrap())
    }

    fn terminate(&self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
    }

    fn status(mut self) -> Option<i32> {
        let begun = Instant::now();
        while self.0.try_wait().unwrap().is_none() {
            assert!(begun.elapsed() < PATIENCE, "it does not end");
            std::thread::sleep(Duration::from_millis(10));
        }
        self.0.wait().unwrap().code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[test]
fn an_error_that_nobody_reads_ends_the_process_with_its_status() {
    let (home, (_unread, output)) = (scratch(), full_pipe());
    let start = |(line, status): (&str, i32)| {
        let mut command = Command::new(PINION);
        command.args(line.split(' ')).env_clear().current_dir(&home);
        (Process::writing_to(&output, &mut command), status)
    };
    let failures = [
        ("server --unknown", 2),
        ("server", 2),
        ("demo --stores 9", 2),
        ("init --data-dir store --config none", 2),
        ("server --cores 1 --cpus none --data-dir none", 3),
        ("lock job --connect none -- true", 3),
    ];
    for (index, (process, status)) in failures.map(start).into_iter().enumerate() {
        assert_eq!(process.status(), Some(status), "{}", failures[index].0);
    }
}

#[test]
fn a_store_whose_output_nobody_reads_serves_and_stops() {
    let (home, (_unread, output), (_manager, socket)) = (scratch(), full_pipe(), full_socket());
    let directory = home.path().join("store");
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    found(&directory);
    let mut command = server(&directory, &address, &["--status", "127.0.0.1:0"]);
    let store = Process::writing_to(&output, command.env("NOTIFY_SOCKET", socket));
    wait_for(|| run(&["raw", "--connect", &address, "put", "k", "v"]).status.success());
    store.terminate();
    assert_eq!(store.status(), Some(0));
}

#[test]
fn sigterm_ends_a_store_that_waits_for_a_file() {
    let home = scratch();
    let [directory, log] = ["store", "log"].map(|name| home.path().join(name));
    found(&directory);
    // To open a FIFO takes until somebody opens its other end.
    fs::remove_file(directory.join("PINION")).unwrap();
    mkfifoat(CWD, directory.join("PINION"), Mode::RWXU).unwrap();
    let mut command = server(&directory, "127.0.0.1:0", &["--io", "portable"]);
    let store = Process(command.stderr(File::create(&log).unwrap()).spawn().unwrap());
    let said = || fs::read_to_string(&log).unwrap();
    wait_for(|| said().contains("portable"));
    store.terminate();
    assert_eq!(store.status(), Some(0));
    assert!(said().contains("ending at once: the stop is not complete"), "{}", said());
}

#[test]
fn a_stop_that_outlasts_its_deadline_is_a_success() {
    let home = scratch();
    let [directory, log] = ["store", "log"].map(|name| home.path().join(name));
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    found(&directory);
    let mut command = server(&directory, &address, &["--status", "127.0.0.1:0"]);
    command.env("PINION_LOG_LEVEL", "info").stdout(Stdio::null());
    let store = Process(command.stderr(File::create(&log).unwrap()).spawn().unwrap());
    wait_for(|| run(&["raw", "--connect", &address, "put", "k", "v"]).status.success());
    store.terminate();
    wait_for(|| fs::read_to_string(&log).unwrap().contains("stopping: SIGTERM"));
    // The store gets no processor time, as on a machine that is overloaded.
    kill_process(Pid::from_child(&store.0), Signal::STOP).unwrap();
    std::thread::sleep(Duration::from_millis(4700));
    kill_process(Pid::from_child(&store.0), Signal::CONT).unwrap();
    assert_eq!(store.status(), Some(0));
}
