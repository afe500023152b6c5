//! The work under a lock ends before the next holder begins.

use super::{STUBBORN, as_job, send, status};
use crate::backup::{command, done, wait_for};
use crate::process::{PINION, Server, assert_refused, scratch, text};
use libc::{SIGCONT, SIGKILL, SIGSTOP};
use rustix::process::Signal;

/// A script that prints the id of an orphan in a session of its own, and waits.
const DETACHED: &str = "(setsid sh -c 'echo $$; exec sleep 600' &); read line";

fn has_ended(process: &str) -> bool {
    matches!(&*status(process.parse().unwrap(), "State"), "" | "Z")
}

#[test]
fn any_survivor_kills_the_work() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    for (name, killed) in [&[1][..], &[2], &[0, 1], &[0, 2], &[1, 2]].into_iter().enumerate() {
        let (mut holder, ids) = as_job(home, server, &format!("{name} --ttl 1h"), DETACHED);
        let work = holder.line();
        for &index in killed {
            send(ids[index], SIGKILL);
        }
        if killed.contains(&0) {
            wait_for(|| has_ended(&work));
        } else {
            done(home, server, &format!("lock {name} -- test ! -e /proc/{work}"));
            assert_refused(&holder.end(), 137, &[]);
        }
    }
    let (mut holder, _) = as_job(home, server, "group --ttl 1h", DETACHED);
    let work = holder.line();
    holder.signal_group(SIGKILL);
    wait_for(|| has_ended(&work));
}

#[test]
fn the_command_dies_with_the_guard_if_nobody_can_kill_it() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let (mut holder, [first, witness, guard]) =
        as_job(home, server, "job --ttl 1h", "echo $$; read line");
    let work = holder.line();
    for process in [first, witness] {
        send(process, SIGSTOP);
        wait_for(|| status(process, "State") == "T");
    }
    send(guard, SIGKILL);
    wait_for(|| has_ended(&work));
    holder.signal_group(SIGCONT);
    assert_refused(&holder.end(), 137, &[]);
}

#[test]
fn the_work_of_a_stopped_holder_ends_before_the_next_begins() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let (mut holder, [first, _, guard]) = as_job(home, server, "job --ttl 6s", STUBBORN);
    let work = holder.line();
    send(first, SIGSTOP);
    send(guard, SIGSTOP);
    done(home, server, &format!("lock job -- test ! -e /proc/{work}"));
    send(first, SIGCONT);
    assert_refused(&holder.end(), 3, &["is lost"]);
}

#[test]
fn a_holder_that_is_cut_off_asks_its_command_to_end() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let script = "trap 'echo asked' TERM; sleep 600 & echo up; wait";
    let (mut holder, _) = as_job(home, server, "job --ttl 8s", script);
    holder.line();
    server.signal(Signal::STOP);
    assert_eq!(holder.line(), "asked");
    server.signal(Signal::CONT);
    assert_refused(&holder.end(), 3, &["could not be renewed in time"]);
}

#[test]
fn a_key_that_is_deleted_as_the_command_ends_is_a_loss() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let mut holder = command(home, server, "lock job --ttl 1h --");
    let output = holder.args([PINION, "txn", "delete", "job"]).output().unwrap();
    assert_refused(&output, 3, &["is lost", "its key was deleted"]);
}

#[test]
fn a_service_that_the_command_leaves_stays() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let mut starter = command(home, server, "lock job --ttl 1h -- sh -c");
    let output = starter.arg("sleep 600 >&- 2>&- & echo $!").output().unwrap();
    let service = text(output.stdout.trim_ascii());
    assert!(output.status.success() && !has_ended(&service));
    send(service.parse().unwrap(), SIGKILL);
}
