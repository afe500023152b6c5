//! `pinion shell` at a terminal.

use crate::backup::{command, done};
use crate::lock::{BackgroundCommand, with_default_signals};
use crate::process::{PINION, Server, scratch, text};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::fd::FromRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::ptr::{null, null_mut};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

const UP: &str = "\x1b[A";
const CTRL_C: &str = "\x03";
const CTRL_D: &str = "\x04";
/// The editor turns bracketed paste on when it begins to read a line.
const EDITOR_READS: &str = "\x1b[?2004h";

/// A shell on a terminal of its own.
struct Terminal {
    shell: Child,
    keyboard: File,
    screen: Receiver<Vec<u8>>,
    unread: String,
}

impl Terminal {
    fn open(server: &Server, history: &Path) -> Self {
        Self::with_timeout(server, history, "1m")
    }

    fn with_timeout(server: &Server, history: &Path, timeout: &str) -> Self {
        let (mut ours, mut theirs) = (0, 0);
        // SAFETY: the optional arguments may be null, and nothing else owns the new descriptors.
        let [keyboard, theirs] = unsafe {
            let opened = libc::openpty(&raw mut ours, &raw mut theirs, null_mut(), null(), null());
            assert_eq!(opened, 0);
            // The copies are closed on exec, so the servers of other tests do not keep them open.
            [ours, theirs].map(|descriptor| File::from_raw_fd(descriptor).try_clone().unwrap())
        };
        let mut command = Command::new(PINION);
        command.args(["shell", "--connect", &server.address, "--history"]).arg(history);
        command.args(["--timeout", timeout]);
        command.env("TERM", "xterm").stdin(theirs.try_clone().unwrap());
        command.stdout(theirs.try_clone().unwrap()).stderr(theirs);
        // SAFETY: both calls are async-signal-safe.
        unsafe {
            command.pre_exec(|| {
                libc::setsid();
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                Ok(())
            });
        }
        let (mut output, (sender, screen)) = (keyboard.try_clone().unwrap(), channel());
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut bytes)
                && sender.send(bytes[..count].to_vec()).is_ok()
            {}
        });
        let shell = command.spawn().unwrap();
        let mut terminal = Self { shell, keyboard, screen, unread: String::new() };
        terminal.wait_for("pinion> ");
        terminal
    }

    /// Returns what is shown up to the end of `wanted`.
    #[track_caller]
    fn wait_for(&mut self, wanted: &str) -> String {
        loop {
            if let Some(at) = self.unread.find(wanted) {
                return self.unread.drain(..at + wanted.len()).collect();
            }
            let Ok(bytes) = self.screen.recv_timeout(Duration::from_mins(1)) else {
                panic!("{wanted:?} is not in {:?}", self.unread);
            };
            self.unread += &text(&bytes);
        }
    }

    fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Presses keys that end a line. Returns what is shown up to the end of the next prompt.
    #[track_caller]
    fn enter(&mut self, keys: &str) -> String {
        self.press(keys);
        self.wait_for(EDITOR_READS) + &self.wait_for("> ")
    }

    #[track_caller]
    fn expect(&mut self, keys: &str, wanted: &str) {
        let shown = self.enter(keys);
        assert!(shown.contains(wanted), "{wanted:?} is not in {shown:?}");
    }

    fn leave(mut self) {
        self.press(CTRL_D);
        assert!(self.shell.wait().unwrap().success());
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The shell has usually ended; ignore the errors.
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

#[test]
fn the_prompt_follows_the_transaction() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let mut terminal = Terminal::open(&server, Path::new("none"));
    terminal.expect("help\r", "rollback");
    terminal.expect("begin\r", "pinion (txn)> ");
    terminal.expect("get a\r", "no such key: a");
    terminal.expect("put a 12\r", "pinion (txn: 1 key, 3 B)> ");
    terminal.expect("putt b 1\r", "did you mean `put`?");
    terminal.expect(&format!("commit{CTRL_C}"), "pinion (txn: 1 key, 3 B)> ");
    assert!(server.txn(&["put", "a", "other"]).status.success());
    terminal.expect("commit\r", "nothing was changed, run it again");
    terminal.expect("begin\r", "pinion (txn)> ");
    terminal.enter("put a mine\r");
    terminal.expect(CTRL_D, "a transaction is open");
    terminal.leave();
    assert_eq!(text(&server.txn(&["get", "a"]).stdout), "other\n");
}

#[test]
fn keys_are_completed_as_text_and_lines_are_remembered() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    assert!(server.txn(&["put", "k \x1b[2J", "v\x1b[3J"]).status.success());
    let history = home.path().join("history");
    let mut terminal = Terminal::open(&server, &history);
    terminal.press("ge\t");
    terminal.wait_for("get ");
    terminal.press("k\t");
    terminal.wait_for(r"k\x20\x1b[2J");
    terminal.expect("\r", r"v\x1b[3J");
    terminal.leave();

    let mut terminal = Terminal::open(&server, &history);
    terminal.expect(&format!("{UP}\r"), r"v\x1b[3J");
    // Pasted lines stop at the first that fails.
    terminal.expect("\x1b[200~put a 1\nwrong\nput b 1\x1b[201~\r", "were not run");
    terminal.leave();
    assert_eq!(text(&server.txn(&["scan", "--end", "c"]).stdout), "a\t1\n");
}

#[test]
fn a_get_that_cannot_lock_its_key_ends_a_pessimistic_transaction() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let mut owner = Terminal::open(&server, Path::new("none"));
    owner.enter("begin --pessimistic\r");
    // A condition that does not hold ends nothing, and the key stays locked.
    owner.expect("cas a 1 --expect 0\r", "pinion (txn)> ");
    let mut waiter = Terminal::with_timeout(&server, Path::new("none"), "2s");
    // The short timeout holds for `begin` too.
    let begun = (0..30).any(|_| waiter.enter("begin --pessimistic\r").ends_with("(txn)> "));
    assert!(begun);
    waiter.expect("get a\r", "pinion (txn failed)> ");
}

#[test]
fn ctrl_c_cancels_the_wait_for_a_lock_and_keeps_the_shell() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let [mut owner, mut waiter] = [(); 2].map(|()| Terminal::open(&server, Path::new("none")));
    owner.enter("begin\r");
    owner.enter("lock a\r");
    waiter.press("\x1b[200~begin\nlock b\nlock a\x1b[201~\r");
    waiter.wait_for("no such key: b");
    let shown = waiter.enter(CTRL_C);
    assert!(shown.contains("interrupted") && shown.ends_with("(txn failed)> "), "{shown}");
    owner.expect("lock b\r", "no such key: b");
    waiter.expect("rollback\r", "pinion> ");
    waiter.leave();
}

#[test]
fn a_shell_frees_its_locks_however_it_ends() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    done(home, server, "txn put a 1");
    fs::write(home.join("probe"), "begin\nlock-free\nrollback").unwrap();
    let is_free = || done(home, server, "shell probe") == "a\t1\n";
    let owner_of = |key: &str| {
        let mut owner = Terminal::open(server, Path::new("none"));
        owner.enter("begin\r");
        owner.enter(&format!("lock {key}\r"));
        owner
    };
    for end in ["rollback\r", "exit\r", CTRL_D] {
        let mut owner = owner_of("a");
        assert!(!is_free());
        owner.enter(end);
        owner.leave();
        assert!(is_free(), "{end:?}");
    }
    let mut owner = owner_of("a");
    kill_process(Pid::from_child(&owner.shell), Signal::TERM).unwrap();
    owner.shell.wait().unwrap();
    assert!(is_free());

    let _owner = owner_of("b");
    let waits = [Signal::INT, Signal::TERM, Signal::HUP].map(|signal| ("lock b", Some(signal)));
    for (last, signal) in waits.into_iter().chain([("cas a 2 --absent", None)]) {
        fs::write(home.join("script"), format!("begin\nlock a\n{last}\ncommit")).unwrap();
        let mut script = BackgroundCommand::start(with_default_signals(&mut command(
            home,
            server,
            "shell script",
        )));
        assert_eq!(script.line(), "1");
        if let Some(signal) = signal {
            script.signal(signal);
        }
        assert!(!script.end().status.success() && is_free(), "{signal:?}");
    }
}
