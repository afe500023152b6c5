//! Tries for a free lock whose waiters have stopped asking.

use super::{
    BackgroundCommand, Server, assert_refused, attempt, done, json, locked, scratch, wait_for,
};
use rustix::process::Signal;
use std::path::Path;

const TRY: &str = "lock job --wait 0 -- true";

fn count_leases(home: &Path, server: &Server) -> usize {
    json(home, server, "lease list").len()
}

/// Waits until the keeper has counted two seconds. It does not count while it cannot run.
fn wait_two_seconds(home: &Path, server: &Server) {
    let before = count_leases(home, server);
    done(home, server, "lease grant 2s");
    wait_for(|| count_leases(home, server) == before);
}

fn start_waiter(home: &Path, server: &Server) -> BackgroundCommand {
    let before = count_leases(home, server);
    let waiter = locked(home, server, "echo served");
    wait_for(|| count_leases(home, server) > before);
    waiter
}

#[test]
fn a_try_passes_killed_and_stopped_waiters_and_says_why_it_fails() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), &Server::start(&scratch.path().join("store"), &[]));
    let mut holder = locked(home, server, "echo held; cat");
    assert_eq!(holder.line(), "held");
    let [mut stopped, killed @ ..] = [(); 3].map(|()| start_waiter(home, server));
    wait_two_seconds(home, server);
    assert_refused(&attempt(home, server, TRY), 4, &["\"job\" is held by somebody else\n"]);

    stopped.signal(Signal::STOP);
    drop(killed);
    assert!(holder.end().status.success());
    let early = attempt(home, server, TRY);
    // On a busy machine the two seconds may be over already.
    if !early.status.success() {
        assert_refused(&early, 4, &["\"job\" is free, but others wait for it\n"]);
    }

    wait_two_seconds(home, server);
    done(home, server, TRY);
    done(home, server, "lock job --wait 100ms -- true");
    stopped.signal(Signal::CONT);
    assert_eq!(stopped.line(), "served");
}
