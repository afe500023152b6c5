//! A store under a service manager: signals, and notifications.

use crate::process::{Server, found, scratch, server, text};
use crate::shortages::until;
use pinion_harness::server::{self as harness, PATIENCE};
use rustix::process::Signal;
use std::fs::{self, File};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::ExitStatusExt as _;

fn next_state(manager: &UnixDatagram) -> String {
    let mut message = [0; 1024];
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let length = manager.recv(&mut message).unwrap();
    text(&message[..length])
}

#[test]
fn a_store_says_that_it_is_ready_outlives_sighup_and_names_the_signal_that_ends_it() {
    let home = scratch();
    let [store, log] = ["store", "log"].map(|name| home.path().join(name));
    // The path of a socket must be short.
    let sockets = tempfile::tempdir().unwrap();
    let socket = sockets.path().join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    found(&store);
    let mut command = server(&store, "127.0.0.1:0", &[]);
    command.env("NOTIFY_SOCKET", socket).stderr(File::create(&log).unwrap());
    let running = Server::begin(command);
    assert!(next_state(&manager).starts_with("STATUS="));
    assert!(next_state(&manager).starts_with("READY=1\n"));

    let said = || fs::read_to_string(&log).unwrap();
    running.signal(Signal::HUP);
    running.signal(Signal::USR1);
    assert!(until(|| said().contains("ignoring SIGUSR1")), "{}", said());
    assert!(running.raw(&["put", "k", "v"]).status.success());
    running.signal(Signal::ALARM);
    assert_eq!(running.wait_for_end(PATIENCE).signal(), Some(libc::SIGALRM));
    assert!(said().contains("ending at once: SIGALRM"), "{}", said());
}

#[test]
fn a_store_that_waits_for_its_cluster_is_not_ready_and_can_be_stopped() {
    let home = scratch();
    let (log, name) = (home.path().join("log"), format!("pinion-{}", fastrand::u64(..)));
    let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let join = ["--join", &silent.local_addr().unwrap().to_string()];
    let mut command = server(&home.path().join("store"), "127.0.0.1:0", &join);
    command.env("NOTIFY_SOCKET", format!("@{name}")).stderr(File::create(&log).unwrap());
    let waiting = harness::Server::launch(&mut command).unwrap();
    let said = || fs::read_to_string(&log).unwrap();
    assert!(until(|| said().contains("waiting to join")), "{}", said());
    waiting.stop().unwrap();
    assert!(next_state(&manager).starts_with("STATUS="));
    assert!(next_state(&manager).starts_with("STOPPING=1\n"));
    assert!(said().contains("SIGTERM"), "{}", said());
}
