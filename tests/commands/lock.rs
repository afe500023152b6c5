//! `pinion lock`.

mod endings;
mod standby;
mod transparency;
mod tries;

use super::backup::{attempt, command, done, json, wait_for};
use super::process::{Server, assert_refused, scratch, text};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{Read as _, Write as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

/// A script that prints the id of a child of its own, and waits. Both ignore SIGTERM.
const STUBBORN: &str = "trap '' TERM; sleep 600 & echo $!; wait";

/// A command in the background, killed when it is dropped.
pub(super) struct BackgroundCommand(Option<Child>);

impl BackgroundCommand {
    pub(super) fn start(command: &mut Command) -> Self {
        Self(Some(command.stdin(Stdio::piped()).spawn().unwrap()))
    }

    fn child(&mut self) -> &mut Child {
        self.0.as_mut().unwrap()
    }

    /// The next line that it prints.
    pub(super) fn line(&mut self) -> String {
        let (mut line, mut byte) = (Vec::new(), [0]);
        while byte != *b"\n" {
            self.child().stdout.as_mut().unwrap().read_exact(&mut byte).unwrap();
            line.extend(byte);
        }
        text(line.trim_ascii_end())
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        kill_process(Pid::from_child(self.child()), signal).unwrap();
    }

    fn signal_group(&mut self, signal: i32) {
        send(-self.id(), signal);
    }

    fn id(&mut self) -> i32 {
        self.child().id().cast_signed()
    }

    pub(super) fn end(mut self) -> Output {
        self.0.take().unwrap().wait_with_output().unwrap()
    }
}

impl Drop for BackgroundCommand {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            drop((child.kill(), child.wait()));
        }
    }
}

/// Runs a script under a lock that does not expire during a test.
fn locked(home: &Path, server: &Server, script: &str) -> BackgroundCommand {
    BackgroundCommand::start(command(home, server, "lock job --ttl 1h -- sh -c").arg(script))
}

/// Runs a script in a process group of its own. Returns the ids of holder, witness and guard too.
fn as_job(home: &Path, server: &Server, lock: &str, script: &str) -> (BackgroundCommand, [i32; 3]) {
    let mut command = command(home, server, &format!("lock {lock} -- sh -c"));
    command.arg(format!("echo $PPID; {script}")).process_group(0);
    let mut holder = BackgroundCommand::start(with_default_signals(&mut command));
    let guard = holder.line().parse().unwrap();
    wait_for(|| status(guard, "NSsid") == status(guard, "NSpid"));
    let ids = [holder.id(), status(guard, "PPid").parse().unwrap(), guard];
    (holder, ids)
}

/// The first word of a field of a process's status. It is empty if the process is gone.
fn status(process: i32, field: &str) -> String {
    let all = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let value = all.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1));
    value.unwrap_or_default().to_owned()
}

fn send(process: i32, signal: i32) {
    // SAFETY: the call takes no pointer.
    unsafe { libc::kill(process, signal) };
}

fn wait_for_end_of(process: &str) {
    wait_for(|| !Path::new("/proc").join(process).exists());
}

#[track_caller]
fn assert_nothing_is_left(home: &Path, server: &Server) {
    assert_eq!(done(home, server, "lease list") + &done(home, server, "txn scan"), "");
}

#[test]
fn holders_follow_each_other_with_rising_fences() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let mut first = locked(home, server, "echo $PINION_FENCE; read status; exit $status");
    let fence: u64 = first.line().parse().unwrap();
    assert!(done(home, server, "txn get job").ends_with(&format!(":{}\n", first.child().id())));
    assert_refused(&attempt(home, server, "lock job --wait 0 -- true"), 4, &["is held"]);
    let mut second = locked(home, server, "echo $PINION_FENCE; kill -9 $$");
    wait_for(|| json(home, server, "lease list").len() == 2);
    first.child().stdin.as_mut().unwrap().write_all(b"7\n").unwrap();
    assert_refused(&first.end(), 7, &[]);
    assert!(second.line().parse::<u64>().unwrap() > fence);
    assert_refused(&second.end(), 137, &[]);
    assert_refused(&attempt(home, server, "lock job -- ./none"), 127, &["cannot run ./none"]);
    assert_refused(&attempt(home, server, "lock job -- ./store"), 126, &["cannot run"]);
    assert_nothing_is_left(home, server);
}

#[test]
fn signals_reach_the_command_and_release_the_lock() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        let script = format!("trap 'exit 9' {}; sleep 600 & echo $!; wait", signal.as_raw());
        let mut holder = BackgroundCommand::start(
            with_default_signals(&mut command(home, server, "lock job --ttl 1h -- sh -c"))
                .arg(script),
        );
        let sleeper = holder.line();
        holder.signal(signal);
        wait_for_end_of(&sleeper);
        assert_refused(&holder.end(), 9, &[]);
        assert_nothing_is_left(home, server);
    }
}

/// Tests that run in the background or under `nohup` ignore some signals.
pub(super) fn with_default_signals(command: &mut Command) -> &mut Command {
    // SAFETY: `signal` is async-signal-safe.
    unsafe {
        std::os::unix::process::CommandExt::pre_exec(command, || {
            for signal in 1..32 {
                libc::signal(signal, libc::SIG_DFL);
            }
            Ok(())
        })
    }
}

#[test]
fn an_interrupted_waiter_leaves_nothing() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    done(home, server, "txn put job other");
    let mut waiter = locked(home, server, "echo ran");
    wait_for(|| json(home, server, "lease list").len() == 1);
    waiter.signal(Signal::INT);
    let ended = waiter.end();
    assert_eq!((ended.status.signal(), text(&ended.stdout)), (Some(libc::SIGINT), String::new()));
    wait_for(|| json(home, server, "lease list").is_empty());
}

#[test]
fn a_lost_lock_stops_the_command_and_its_children() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    for loss in ["lease revoke $PINION_LEASE", "txn delete job"] {
        let mut holder = locked(home, server, &format!("echo {loss}; {STUBBORN}"));
        let (line, sleeper) = (holder.line(), holder.line());
        done(home, server, &line);
        wait_for_end_of(&sleeper);
        assert_refused(&holder.end(), 3, &["is lost"]);
        assert_nothing_is_left(home, server);
    }
}

#[test]
fn a_lock_with_an_existing_lease_leaves_that_lease_alive() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let id = done(home, server, "lease grant 1h").trim().to_owned();
    done(home, server, &format!("txn put kept v --lease {id}"));
    let lock = format!("lock job --lease {id}");
    let script = format!("echo $PINION_FENCE; {STUBBORN}");
    let mut holder =
        BackgroundCommand::start(command(home, server, &format!("{lock} -- sh -c")).arg(script));
    let fence = holder.line();
    let sleeper = holder.line();
    assert_refused(&attempt(home, server, &format!("{lock} --wait 0 -- true")), 4, &["is held"]);
    let demand = format!("begin\ndemand-lock job {fence}\nput a 1\ncommit\n");
    std::fs::write(home.join("script"), demand).unwrap();
    done(home, server, "shell script");

    done(home, server, "txn delete job");
    wait_for_end_of(&sleeper);
    assert_refused(&holder.end(), 3, &["is lost"]);
    let mut next = BackgroundCommand::start(
        command(home, server, &format!("{lock} -- sh -c")).arg("echo $PINION_LEASE; cat"),
    );
    assert_eq!(next.line(), id);
    assert_refused(&attempt(home, server, "shell script"), 1, &["job"]);
    assert!(next.end().status.success());
    assert_eq!(done(home, server, "txn scan"), "a\t1\nkept\tv\n");

    assert_refused(&attempt(home, server, &format!("{lock} --ttl 5s -- true")), 2, &["--ttl"]);
    done(home, server, &format!("lease revoke {id}"));
    assert_refused(&attempt(home, server, &format!("{lock} -- true")), 1, &["has ended"]);
}

#[test]
fn no_child_of_the_command_outlives_a_killed_holder() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let mut holder = locked(home, server, STUBBORN);
    let sleeper = holder.line();
    holder.signal(Signal::KILL);
    wait_for_end_of(&sleeper);
}
