//! The real binary: servers and commands.

mod log;
mod supervision;

pub(crate) use log::Log;
use pinion_harness::server::{self as harness, PATIENCE};
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

pub(crate) const PINION: &str = env!("CARGO_BIN_EXE_pinion");
/// The settings of a store whose test gives no `--config`.
pub(crate) const SETTINGS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/commands/process/settings.toml");

/// A server of one core on a free port, killed when it is dropped.
pub(crate) struct Server {
    process: harness::Server,
    /// Where it listens.
    pub(crate) address: String,
    /// Where each of its cores listens.
    pub(crate) cores: Vec<String>,
    _log: Log,
}

impl Server {
    /// Starts a server on `directory` and waits until it is ready.
    pub(crate) fn start(directory: &Path, more: &[&str]) -> Self {
        Self::start_at(directory, "127.0.0.1:0", more)
    }

    /// The same at an address. A new store that is told to join no cluster founds one.
    pub(crate) fn start_at(directory: &Path, listen: &str, more: &[&str]) -> Self {
        if !more.contains(&"--join") && !directory.exists() {
            found(directory);
        }
        Self::begin(server(directory, listen, more))
    }

    /// Runs a server's command and waits until it is ready.
    pub(crate) fn begin(mut command: Command) -> Self {
        let log = Log::capture(&mut command);
        let mut process = harness::Server::launch(&mut command).unwrap();
        process.wait_until_ready(PATIENCE).unwrap();
        let cores = process.addresses().to_vec();
        Self { process, address: cores[0].clone(), cores, _log: log }
    }

    /// `pinion raw` with these arguments.
    pub(crate) fn raw(&self, arguments: &[&str]) -> Output {
        run(&[&["raw", "--connect", &self.address], arguments].concat())
    }

    /// `pinion raw` with these arguments, and this on its standard input.
    pub(crate) fn raw_with_input(&self, arguments: &[&str], input: &[u8]) -> Output {
        let mut child = Command::new(PINION)
            .args(["raw", "--connect", &self.address])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // A command that refuses its arguments does not read.
        let _ = child.stdin.take().unwrap().write_all(input);
        child.wait_with_output().unwrap()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// How the process has ended, if it has.
    pub(crate) fn ended(&mut self) -> Option<std::process::ExitStatus> {
        self.process.ended().unwrap()
    }

    /// The bytes that the server has in memory.
    pub(crate) fn resident_kib(&self) -> u64 {
        harness::memory_kib(self.process.id(), "VmRSS:").unwrap()
    }

    /// The most that it has had.
    pub(crate) fn peak_kib(&self) -> u64 {
        harness::memory_kib(self.process.id(), "VmHWM:").unwrap()
    }

    /// Waits until the process ends by itself.
    pub(crate) fn wait_for_end(mut self, within: std::time::Duration) -> std::process::ExitStatus {
        self.process.wait_for_end(within).unwrap()
    }

    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        self.process.signal(signal).unwrap();
    }

    /// Stops it with SIGTERM, and gives how it ended.
    pub(crate) fn stop(self) -> std::process::ExitStatus {
        self.process.signal(rustix::process::Signal::TERM).unwrap();
        self.wait_for_end(PATIENCE)
    }
}

/// Founds a cluster whose first store is to have this directory, and gives its id.
pub(crate) fn found(directory: &Path) -> String {
    harness::found_with(PINION.as_ref(), directory, SETTINGS.as_ref()).unwrap()
}

/// The command of a server, of one core unless it is said otherwise.
pub(crate) fn server(directory: &Path, listen: &str, more: &[&str]) -> Command {
    server_of(PINION, directory, listen, more)
}

/// The same of another version of the program.
pub(crate) fn server_of(program: &str, directory: &Path, listen: &str, more: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(["server", "--listen", listen, "--cpus", "none", "--data-dir"]);
    command.arg(directory).args(more).env("PINION_CONFIG", SETTINGS);
    if !more.contains(&"--cores") {
        command.args(["--cores", "1"]);
    }
    command
}

/// Runs the binary with these arguments to its end.
pub(crate) fn run(arguments: &[&str]) -> Output {
    Command::new(PINION).args(arguments).output().unwrap()
}

/// A directory of the test's own.
pub(crate) fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Asserts that a command ended with `status`, and that its messages hold all of `said`.
#[track_caller]
pub(crate) fn assert_refused(output: &Output, status: i32, said: &[&str]) {
    let messages = text(&output.stderr);
    assert_eq!(output.status.code(), Some(status), "{messages}");
    for part in said {
        assert!(messages.contains(part), "{part:?} is not in {messages:?}");
    }
}
