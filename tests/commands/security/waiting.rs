//! A store says in its log what it waits for, whom it shuts out, and why others must refuse it.

use super::{Home, wait_for};
use crate::process::assert_refused;
use pinion_client::Credentials;
use pinion_harness::server::{PATIENCE, Server, free_port};
use std::fs::File;

/// Starts a store whose log is the file `DIRECTORY.log`, and does not wait for it.
fn launch(home: &Home, directory: &str, more: &[&str]) -> Server {
    let log = File::create(home.path().join(format!("{directory}.log"))).unwrap();
    Server::launch(home.server(directory, more).stderr(log)).unwrap()
}

#[test]
fn a_new_store_waits_for_its_founder_but_not_after_a_refusal() {
    let (home, first) = Home::secure();
    let token = home.done("token create --join --certs admin");
    assert!(first.stop().success());
    let join = ["--join", &home.address, "--join-token", token.trim()];
    let (mut second, third) = (launch(&home, "s2", &join), launch(&home, "s3", &join));
    let waiting = format!("waiting for a store that signs the certificate: {}", home.address);
    wait_for(|| home.read("s3.log").contains(&waiting));
    third.stop().unwrap();
    wait_for(|| home.read("s2.log").matches(&waiting).count() > 1);
    let _first = crate::process::Server::start_at(&home.path().join("s1"), &home.address, &[]);
    second.wait_until_ready(PATIENCE).unwrap();

    let stores = format!("127.0.0.1:{},{}", free_port().unwrap(), home.address);
    let spent = home.server("s3", &["--join", &stores, "--join-token", token.trim()]).output();
    assert_refused(&spent.unwrap(), 3, &["was spent for store 2"]);
}

#[test]
fn a_store_logs_why_its_clients_must_refuse_it_until_that_is_repaired() {
    let home = Home::new();
    home.done("init --secure --data-dir s1 --certs admin");
    let mut store = launch(&home, "s1", &["--advertise", "127.0.0.2"]);
    store.wait_until_ready(PATIENCE).unwrap();
    wait_for(|| home.read("s1.log").contains("not for the advertised host 127.0.0.2"));
    home.done("cert store 1 --host 127.0.0.2 --out s1/certs --certs admin");
    wait_for(|| home.read("s1.log").contains("is valid again"));
    assert_eq!(home.read("s1.log").matches("must refuse this store").count(), 1);
}

#[test]
fn a_store_logs_that_the_others_do_not_trust_its_authority() {
    let (home, first) = Home::secure();
    home.done("cert store 2 --out second --certs admin");
    assert!(home.start("s2", &["--join", &first.address, "--certs", "second"]).stop().success());
    home.done("cert authority new --replaces admin");
    home.done("cert store 2 --out second --certs new");
    let _second = launch(&home, "s2", &["--certs", "second"]);
    wait_for(|| home.read("s2.log").contains("must refuse this store"));
    assert!(home.read("s2.log").contains("refuses this end's certificate"));
}

#[test]
fn a_new_store_passes_over_a_store_that_cannot_sign() {
    let (home, first) = Home::secure();
    let tokens = home.done("token create --join --count 2 --certs admin");
    let tokens: Vec<_> = tokens.lines().collect();
    let second = home.start("s2", &["--join", &first.address, "--join-token", tokens[0]]);
    // Released stores match these words.
    wait_for(|| {
        let flags = ["--join", &second.address, "--join-token", tokens[1]];
        let said = home.server("s3", &flags).output().unwrap().stderr;
        crate::process::text(&said).contains("store 2 lacks the authority's key")
    });
    // A refusal of the token would end the start, although the first store is only late.
    assert!(first.stop().success());
    let stores = format!("{},{}", second.address, home.address);
    let mut third = launch(&home, "s3", &["--join", &stores, "--join-token", tokens[1]]);
    wait_for(|| home.read("s3.log").contains("waiting for a store that signs"));
    let _first = crate::process::Server::start_at(&home.path().join("s1"), &home.address, &[]);
    third.wait_until_ready(PATIENCE).unwrap();
}

#[test]
fn a_store_logs_whom_it_shuts_out() {
    let mut home = Home::new();
    home.done("init --secure --data-dir s1 --certs admin");
    let mut store = launch(&home, "s1", &[]);
    store.wait_until_ready(PATIENCE).unwrap();
    home.address.clone_from(&store.addresses()[0]);
    let mute = std::net::TcpStream::connect(&home.address).unwrap();
    assert!(!home.attempt("raw get k").status.success());
    wait_for(|| home.read("s1.log").contains("(refused): "));

    home.done("user add ada --write a --certs admin");
    home.done("cert client ada --out ada --certs admin");
    home.soon_done("raw put a 1 --certs ada");
    let credentials = Credentials::open(home.path().join("ada")).unwrap();
    pinion_runtime::executor::block_on(async move {
        let address = home.address.parse().unwrap();
        let _open = pinion_capnp::Client::connect_with(address, &credentials).await.unwrap();
        home.done("user remove ada --certs admin");
        wait_for(|| home.read("s1.log").contains("(session_ended): "));
        let line = format!("from {} (handshake): no handshake", mute.local_addr().unwrap());
        wait_for(|| home.read("s1.log").contains(&line));
        drop(store);
    })
    .unwrap();
}
