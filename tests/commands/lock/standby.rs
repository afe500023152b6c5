//! Standbys that start before their cluster.

use super::super::process::{PINION, found};
use super::{BackgroundCommand, Server, assert_refused, scratch, text, wait_for};
use pinion_client::Client;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Holds an address at which no store answers.
fn placeholder() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Lets an attempt to connect fail, and then starts a store at that address.
fn start_late(home: &Path, listener: TcpListener, address: &str) -> Server {
    let directory = home.join("store");
    found(&directory);
    wait_for(|| listener.accept().is_ok());
    drop(listener);
    Server::start_at(&directory, address, &[])
}

fn standby(address: &str, line: &str) -> BackgroundCommand {
    let mut command = Command::new(PINION);
    command.args(line.split(' ')).env_clear().env("PINION_CONNECT", address);
    BackgroundCommand::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()))
}

#[test]
fn a_standby_gets_its_lock_when_the_cluster_starts() {
    let (home, (listener, address)) = (scratch(), placeholder());
    let waiting = standby(&address, "lock job --wait 60s -- echo held");
    let _server = start_late(home.path(), listener, &address);
    let output = waiting.end();
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(text(&output.stdout), "held\n");
}

#[test]
fn a_standby_that_no_store_answers_fails_after_its_wait() {
    let (_listener, address) = placeholder();
    for (wait, seconds) in [("", 0), (" --wait 1s", 1)] {
        let (begun, line) = (Instant::now(), format!("lock job --timeout 100ms{wait} -- true"));
        assert_refused(&standby(&address, &line).end(), 3, &["cannot reach a store"]);
        assert!(begun.elapsed().as_secs() >= seconds);
    }
}

#[test]
fn a_client_with_a_wait_connects_when_the_cluster_starts() {
    let (home, (listener, address)) = (scratch(), placeholder());
    let builder = Client::builder([&address]).wait(Duration::from_mins(1));
    let waiting = std::thread::spawn(move || builder.connect_blocking().map(drop));
    let _server = start_late(home.path(), listener, &address);
    assert_eq!(waiting.join().unwrap(), Ok(()));
}
