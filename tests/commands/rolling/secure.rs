//! The manual's rolling restart, of stores that have host names and TLS.

use super::{CALLERS, FAMILY, ROUNDS_MIN, StopGuard, call};
use crate::process::{PINION, Server, scratch, server, text};
use pinion_client::{Changes, Client, Credentials, Operation, OperationResult};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
fn no_caller_gets_an_error_with_host_names_and_tls() {
    let home = scratch();
    let done = |connect: &str, line: &str| {
        let mut command = Command::new(PINION);
        command.args(line.split(' ')).current_dir(home.path()).env("PINION_CONNECT", connect);
        let output = command.output().unwrap();
        assert!(
            output.status.success(),
            "{line}: {}{}",
            text(&output.stdout),
            text(&output.stderr)
        );
        text(&output.stdout)
    };
    let start = |number: usize, listen: &str, more: &[&str]| {
        let options = [&["--advertise", "localhost"], more].concat();
        Server::begin(server(&home.path().join(number.to_string()), listen, &options))
    };
    let name = |server: &Server| server.address.replace("127.0.0.1", "localhost");
    done("", "init --secure --data-dir 1 --certs admin");
    let mut servers = vec![start(1, "127.0.0.1:0", &[])];
    for number in [2, 3] {
        let first = name(&servers[0]);
        let token = done(&first, "token create --join --certs admin");
        servers.push(start(
            number,
            "127.0.0.1:0",
            &["--join", &first, "--join-token", token.trim()],
        ));
    }
    let names: Vec<_> = servers.iter().map(name).collect();
    let wait = || done(&names.join(","), "cluster status --wait --timeout 60s --certs admin");
    wait();
    done(&names[0], "cluster --certs admin split k3 k6 k9");

    let credentials = Credentials::open(home.path().join("admin")).unwrap();
    let client = Client::builder(&names).credentials(credentials).connect_blocking().unwrap();
    let stop = AtomicBool::new(false);
    let (shared, stopping) = (&client, &stop);
    let (written, counted) = std::thread::scope(|scope| {
        let callers: Vec<_> = (0..CALLERS)
            .map(|caller| scope.spawn(move || call(shared, caller, stopping)))
            .collect();
        let counter = scope.spawn(move || count(shared, stopping));
        let end = StopGuard(stopping);
        for number in 1..=3 {
            let server = servers.remove(0);
            let address = server.address.clone();
            assert!(server.stop().success(), "store {number} does not end well");
            servers.push(start(number, &address, &[]));
            assert!(wait().contains("tolerates 1 failure"));
        }
        drop(end);
        let written = callers.into_iter().flat_map(|caller| caller.join().unwrap());
        (written.collect::<Vec<_>>(), counter.join().unwrap())
    });
    assert!(written.len() >= ROUNDS_MIN, "{} rounds of calls are too few", written.len());
    for some in written.chunks(1000) {
        let found = client.blocking().batch_get(FAMILY, some).unwrap();
        assert!(some.iter().map(|key| OperationResult::Value(key)).eq(found.iter()));
    }
    assert_eq!(done(&names[0], "txn --certs admin get counter").trim(), counted.to_string());
}

/// Adds to a transactional key until it is told to stop, and returns how often.
fn count(client: &Client, stop: &AtomicBool) -> u64 {
    let mut counted = 0;
    while !stop.load(Ordering::Relaxed) {
        let add = Changes::default().compute(b"counter", Operation::Add(1, 0..=i64::MAX));
        client.blocking().atomic_write(add).unwrap();
        counted += 1;
    }
    counted
}
