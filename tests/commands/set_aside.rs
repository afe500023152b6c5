//! Tables that no log explains: a start keeps them, and says so.

use super::cluster::cluster;
use super::process::{Server, assert_refused, run, scratch, server, text};
use pinion_harness::server::free_port;
use serde_json::Value;
use std::io::Write as _;
use std::path::Path;

/// The exit status and the output of `inspect verify`.
fn verify(directory: &Path) -> (Option<i32>, String) {
    let verified = run(&["inspect", directory.to_str().unwrap(), "verify"]);
    (verified.status.code(), text(&verified.stdout))
}

/// Makes a store with a key, and a folder in it with a file that looks like a table.
fn store_with(directory: &Path, folder: &str) {
    assert!(Server::start(directory, &[]).raw(&["put", "key", "value"]).status.success());
    std::fs::create_dir_all(directory.join(folder)).unwrap();
    std::fs::write(directory.join(folder).join("0000000001.sst"), "keys").unwrap();
}

#[test]
fn a_lone_store_refuses_a_region_that_no_log_has() {
    let home = scratch();
    let directory = home.path().join("store");
    store_with(&directory, "regions/99");
    let (status, said) = verify(&directory);
    assert!(status == Some(3) && said.contains("unexplained") && said.contains("starts=false"));
    let refused = server(&directory, "127.0.0.1:0", &[]).output().unwrap();
    assert_refused(&refused, 3, &["regions/99", "put the missing files back"]);
    std::fs::rename(directory.join("regions/99"), home.path().join("away")).unwrap();
    assert_eq!(verify(&directory).0, Some(0));
    assert_eq!(text(&Server::start(&directory, &[]).raw(&["get", "key"]).stdout).trim(), "value");
}

#[test]
fn files_that_were_set_aside_are_reported_until_the_operator_removes_them() {
    let home = scratch();
    let directory = home.path().join("store");
    store_with(&directory, "snapshots/99-0");
    let (status, said) = verify(&directory);
    assert!(status == Some(3) && said.contains("set it aside") && said.contains("starts=true"));
    // The second folder of this name gets another number.
    store_with(&directory, "snapshots/99-0");
    drop(Server::start(&directory, &[]));
    for folder in ["snapshot-99-0.1", "snapshot-99-0.2"] {
        assert!(directory.join("set-aside").join(folder).join("0000000001.sst").exists());
    }
    let (status, said) = verify(&directory);
    assert!(status == Some(0) && said.contains("files=2\tbytes=8"), "{said}");

    let port = format!("127.0.0.1:{}", free_port().unwrap());
    let store = Server::start(&directory, &["--status", &port]);
    let shown = cluster(&store, "status --wait");
    assert!(shown.status.success() && text(&shown.stdout).contains("store 1 has set aside"));
    let mut stream = std::net::TcpStream::connect(&port).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let metrics = std::io::read_to_string(stream).unwrap();
    assert!(metrics.contains("pinion_set_aside_files{core=\"0\"} 2"), "{metrics}");
    let listed = || {
        let status = cluster(&store, "status --output json").stdout;
        serde_json::from_slice::<Value>(&status).unwrap()["set_aside"].to_string()
    };
    assert!(listed().contains("\"files\":2"), "{}", listed());
    std::fs::remove_dir_all(directory.join("set-aside")).unwrap();
    assert_eq!(listed(), "[]");
}

#[test]
fn verify_foretells_that_a_damaged_list_of_revoked_keys_prevents_a_start() {
    let home = scratch();
    let directory = home.path().join("store");
    drop(Server::start(&directory, &[]));
    std::fs::write(directory.join("shut-out"), "no such line\n").unwrap();
    assert!(verify(&directory).1.contains("starts=false"));
    assert!(!server(&directory, "127.0.0.1:0", &[]).output().unwrap().status.success());
}
