//! A command inherits the same state and gets the same signals with a lock as without one.

use super::{BackgroundCommand, as_job, send, status, with_default_signals};
use crate::backup::{command, done, json, wait_for};
use crate::process::{Server, assert_refused, scratch, text};
use libc::{SIGCHLD, SIGCONT, SIGHUP, SIGKILL, SIGPIPE, SIGTERM, SIGTSTP, SIGTTOU, SIGUSR1};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::Command;

/// Signals are forwarded in order, so this one comes after any duplicate.
const LAST: i32 = 64;

/// Other tests of this process open descriptors and raise their limit at any time.
fn steady_caller(descriptors: Rlimit) -> std::io::Result<()> {
    // SAFETY: the call takes no pointer, and closes nothing before `exec`.
    unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    Ok(setrlimit(Resource::Nofile, descriptors)?)
}

/// Changes the settings that the program changes too.
fn unusual_caller() -> std::io::Result<()> {
    // SAFETY: these are plain system calls with valid pointers.
    unsafe {
        let mut blocked = std::mem::zeroed();
        libc::sigaddset(&raw mut blocked, SIGUSR1);
        libc::sigprocmask(libc::SIG_BLOCK, &raw const blocked, std::ptr::null_mut());
        for signal in [SIGHUP, SIGPIPE, SIGTERM, SIGCHLD] {
            libc::signal(signal, libc::SIG_IGN);
        }
        libc::setrlimit(libc::RLIMIT_NOFILE, &libc::rlimit { rlim_cur: 200, rlim_max: 400 });
        libc::dup2(1, 150);
        libc::close(0);
        libc::close(2);
    }
    Ok(rustix::thread::disable_transparent_huge_pages(true)?)
}

#[test]
fn the_command_inherits_the_state_of_the_caller() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let probes = [
        "ls /proc/self/fd",
        "cat /proc/self/limits /proc/self/timerslack_ns",
        "grep -E ^(Sig[BI]|THP|Umask|Cpus_|NSpgid|NSsid) /proc/self/status",
        "grep -sE ^(policy|prio|se.slice) /proc/self/sched",
    ];
    let descriptors = getrlimit(Resource::Nofile);
    for (probe, is_unusual) in probes.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let printed = |command: &mut Command| {
            let prepare = move || {
                steady_caller(descriptors)?;
                if is_unusual { unusual_caller() } else { Ok(()) }
            };
            // SAFETY: the closure makes only system calls.
            unsafe { command.pre_exec(prepare) };
            let output = command.args(probe.split(' ')).output().unwrap();
            (output.status, text(&output.stdout))
        };
        let expected = printed(Command::new("env").env_clear());
        assert_eq!(
            printed(&mut command(home, server, "lock job --ttl 1h --")),
            expected,
            "{probe}"
        );
    }
}

#[test]
fn each_signal_arrives_once() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let is_plain = |signal: &i32| !matches!(*signal, SIGKILL | SIGCHLD..=SIGTTOU | 32..=34);
    let signals: Vec<_> = (1..LAST).filter(is_plain).collect();
    let list = signals.iter().map(i32::to_string).collect::<Vec<_>>().join(" ");
    let script = format!(
        "trap '' {list}; sleep 600 & for n in {list} {LAST}; do trap \"echo $n\" $n; done; \
         echo up; until wait; do :; done"
    );
    let (mut holder, [first, _, guard]) = as_job(home, server, "job --ttl 1h", &script);
    holder.line();
    for target in [first, -first, guard] {
        for &signal in &signals {
            send(target, signal);
        }
        let mut got: Vec<i32> = signals.iter().map(|_| holder.line().parse().unwrap()).collect();
        got.sort_unstable();
        assert_eq!(got, signals);
        send(first, LAST);
        assert_eq!(holder.line(), LAST.to_string());
    }
}

#[test]
fn a_child_that_cleans_up_gets_no_second_sigterm() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let script = "(trap '' TERM; sleep 600 & trap 'echo term' TERM; echo up; wait; wait) & wait";
    let (mut holder, _) = as_job(home, server, "job --ttl 1h", script);
    holder.line();
    holder.signal_group(SIGTERM);
    let ended = holder.end();
    assert_eq!((ended.status.code(), &*text(&ended.stdout)), (Some(143), "term\n"));
}

#[test]
fn a_signal_to_the_group_follows_a_command_that_has_left_it() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let script = "exec setsid sh -c 'echo up; exec sleep 60'";
    let (mut holder, _) = as_job(home, server, "job --ttl 1h", script);
    holder.line();
    holder.signal_group(SIGUSR1);
    assert_refused(&holder.end(), 128 + SIGUSR1, &[]);
}

#[test]
fn the_holder_stops_and_continues_with_the_work() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let (mut holder, _) = as_job(home, server, "job --ttl 1h", "sleep 600 & echo $!; wait");
    let both = [holder.id(), holder.line().parse().unwrap()];
    for target in [holder.id(), -holder.id()] {
        for (signal, state) in [(SIGTSTP, "T"), (SIGCONT, "S")] {
            send(target, signal);
            wait_for(|| both.iter().all(|process| status(*process, "State") == state));
        }
    }
}

#[test]
fn a_waiter_dies_of_any_fatal_signal_and_revokes_its_lease() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    done(home, server, "txn put job other");
    let mut waiter = command(home, server, "lock job --ttl 1h -- true");
    let mut waiter = BackgroundCommand::start(with_default_signals(&mut waiter));
    wait_for(|| json(home, server, "lease list").len() == 1);
    send(waiter.id(), libc::SIGWINCH);
    send(waiter.id(), LAST);
    assert_eq!(waiter.end().status.signal(), Some(LAST));
    wait_for(|| json(home, server, "lease list").is_empty());
}
