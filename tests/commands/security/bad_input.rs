//! Clients and stores whose certificates are wrong, and those that have none.

use super::{Home, wait_for};
use crate::process::{Server, assert_refused};
use pinion_client::{Client, Credentials};
use std::fs;

#[test]
fn a_client_is_told_what_is_wrong_with_its_certificates() {
    let (home, _store) = Home::secure();
    let copy =
        |from: &str, to: &str| fs::copy(home.path().join(from), home.path().join(to)).unwrap();
    let refused = |certs: &str, said| home.refused(&format!("raw get k --certs {certs}"), said);
    home.refused("raw get k", &["takes only TLS", "--certs"]);
    let mut bare = std::process::Command::new(crate::process::PINION);
    bare.args(["raw", "get", "k", "--connect", &home.address]).env("PINION_TOKEN", "pinion_a");
    assert_refused(&bare.output().unwrap(), 3, &["PINION_TOKEN is sent only over TLS"]);
    refused("nowhere", &["nowhere/ca.crt is missing"]);
    let plain = Server::start(&home.path().join("plain"), &[]);
    refused(&format!("admin --connect {}", plain.address), &["speaks no TLS"]);

    home.done("cert authority other");
    refused("other", &["the store's certificate is of another cluster"]);
    home.done("cert authority twin --replaces admin");
    refused("twin", &["refuses this end's certificate", "ca.crt"]);
    for name in ["unknown", "misfit", "bare", "brief"] {
        home.done(&format!("cert client {name} --out {name} --certs admin"));
    }
    refused("unknown", &["there is no user unknown"]);
    copy("admin/tls.key", "misfit/tls.key");
    refused("misfit", &["misfit/tls.key does not fit tls.crt"]);
    fs::remove_file(home.path().join("bare/tls.crt")).unwrap();
    refused("bare", &["give a certificate or a token"]);
    fs::write(home.path().join("bare/token"), "\n").unwrap();
    refused("bare", &["bare/token is empty"]);
    fs::write(home.path().join("bare/token"), "pinion_wrong\r\n").unwrap();
    refused("bare", &["the token is unknown"]);
    fs::write(home.path().join("bare/ca.crt"), "-----BEGIN CERTIFICATE-----\nAAAA\n").unwrap();
    refused("bare", &["bare/ca.crt has a damaged certificate"]);
    home.refused("cert admin other --out brief --certs admin", &["has one identity"]);
    home.refused("cert authority admin", &["has ca.crt already"]);

    // A busy machine may need all of the certificate's time to write it.
    let credentials = (0..10).find_map(|_| {
        home.done("cert admin short --out short --valid-for 5s --certs admin");
        Credentials::open(home.path().join("short")).ok()
    });
    let credentials = credentials.unwrap();
    wait_for(|| !home.attempt("cert show short").status.success());
    refused("short", &["short/tls.crt has expired"]);
    let connected = Client::builder([&home.address]).credentials(credentials).connect_blocking();
    let said = connected.err().unwrap().to_string();
    assert!(said.contains("has expired"), "{said}");
}

#[test]
fn a_store_does_not_start_with_wrong_certificates_or_without_its_own() {
    let (home, store) = Home::secure();
    let refused = |directory, more: &[&str], said: &[&str]| {
        assert_refused(&home.server(directory, more).output().unwrap(), 3, said);
    };
    refused("a", &["--join", &home.address], &["takes only TLS", "--join-token"]);
    let token = home.done("token create --join --valid-for 1ms --certs admin");
    refused("b", &["--join", &home.address, "--join-token", &token], &["has expired"]);
    let (other, _other_store) = Home::secure();
    let token = other.done("token create --join --certs admin");
    refused("b", &["--join", &home.address, "--join-token", &token], &["of another cluster"]);
    refused("c", &["--join", &home.address, "--certs", "admin"], &["not for a store"]);
    home.done("cert store 1 --out first --valid-for 10d --certs admin");
    refused("d", &["--join", &home.address, "--certs", "first"], &["that id is taken"]);

    home.done("cert store 1 --out s1/certs --valid-for 10d --certs admin");
    let status = || crate::process::text(&home.attempt("cluster status --certs admin").stdout);
    wait_for(|| status().contains("warning: store 1 has a certificate that expires"));
    assert!(store.stop().success());
    home.done("cert store 2 --out second --certs admin");
    refused("s1", &["--certs", "second"], &["is for store 2, and this is store 1"]);
    fs::remove_dir_all(home.path().join("s1/certs")).unwrap();
    refused("s1", &[], &["has had TLS"]);
    refused("s1", &["--join", &home.address, "--join-token", &token], &["is for a new store"]);
    let format = || fs::read(home.path().join("s1/PINION")).unwrap()[8];
    assert_eq!(format(), 2, "a release without TLS refuses the directory");
    fs::remove_file(home.path().join("s1/SECURE")).unwrap();
    assert!(home.start("s1", &[]).stop().success() && format() == 1);

    home.refused("init --secure --data-dir e --certs admin", &["has an authority already"]);
    home.done("init --secure --data-dir e --certs admin --use-authority");
    fs::remove_dir_all(home.path().join("e/certs")).unwrap();
    refused("e", &[], &["has had TLS"]);
    home.refused("init --secure --data-dir s1 --certs admin", &["a data directory already"]);
}
