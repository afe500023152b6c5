//! Calls that cannot be done, and their exit statuses: 1 not found or not swapped, 2 wrong usage, 3
//! refused.

mod files;
mod output;

use super::process::{Server, assert_refused, run, scratch, text};

#[test]
fn every_refusal_has_its_status_and_says_why() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    assert!(server.raw(&["put", "kept", "value"]).status.success());

    assert_refused(&server.raw(&["put", "", "v"]), 3, &["the key is empty"]);
    assert_refused(&server.raw(&["get", ""]), 3, &["the key is empty"]);
    let long = "k".repeat(4097);
    assert_refused(
        &server.raw(&["put", &long, "v"]),
        3,
        &["the key has 4097 bytes; the limit is 4096"],
    );
    assert!(server.raw(&["put", &long[1..], "v"]).status.success());
    let large = vec![b'v'; (8 << 20) + 1];
    assert_refused(
        &server.raw_with_input(&["put", "large", "-"], &large),
        3,
        &["the value has 8388609 bytes; the limit is 8388608"],
    );
    assert!(server.raw_with_input(&["put", "large", "-"], &large[1..]).status.success());
    assert_eq!(server.raw(&["get", "large"]).stdout.len(), (8 << 20) + 1);

    assert_refused(
        &server.raw(&["put", "--cf", "other", "k", "v"]),
        2,
        &["no such family", "default, lock and write"],
    );
    assert_refused(
        &server.raw(&["scan", "--start", "b", "--end", "a"]),
        3,
        &["start is after its end"],
    );
    assert_refused(&server.raw(&["delete-range", "b", "a"]), 3, &["start is after its end"]);
    assert_refused(&server.raw(&["scan", "--limit", "many"]), 2, &["--limit"]);
    assert_eq!(server.raw(&["scan", "--limit", "0"]).stdout, [] as [u8; 0]);
    assert_refused(&server.raw(&["put", "k", "v", "--hex"]), 2, &["k"]);
    assert_refused(&server.raw(&["get"]), 2, &["KEY"]);

    assert_refused(&server.raw(&["get", "missing"]), 1, &["no such key: missing"]);
    assert_refused(&server.raw(&["ttl", "missing"]), 1, &["no such key: missing"]);
    assert_eq!(server.raw(&["cas", "--expect", "other", "kept", "new"]).status.code(), Some(1));
    assert_eq!(text(&server.raw(&["get", "kept"]).stdout).trim(), "value");

    assert_refused(
        &run(&["raw", "--connect", "127.0.0.1:1", "get", "k"]),
        3,
        &["cannot reach a store at 127.0.0.1:1"],
    );
    assert_refused(
        &run(&["raw", "--connect", "nonsense", "get", "k"]),
        3,
        &["`nonsense` is no address"],
    );
}

#[test]
fn a_ttl_below_a_millisecond_is_refused_and_keeps_the_value() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    assert!(server.raw(&["put", "k", "kept"]).status.success());
    let script = home.path().join("script");
    for ttl in ["0", "0ms", "0.5ms"] {
        for call in [&["put", "k", "v"][..], &["cas", "k", "v", "--expect", "kept"]] {
            assert_refused(&server.raw(&[call, &["--ttl", ttl]].concat()), 2, &["1ms"]);
        }
        let load = server.raw_with_input(&["batch-put", "-", "--ttl", ttl], b"");
        assert_refused(&load, 2, &["1ms"]);
        std::fs::write(&script, "k\tv\n").unwrap();
        let import = ["import", "--connect", &server.address, "raw", "--ttl", ttl];
        assert_refused(&run(&[&import[..], &[script.to_str().unwrap()]].concat()), 2, &["1ms"]);
        std::fs::write(&script, format!("raw delete k\nraw put k v --ttl {ttl}\n")).unwrap();
        let shell = run(&["shell", "--connect", &server.address, script.to_str().unwrap()]);
        assert_refused(&shell, 2, &["1ms"]);
    }
    assert_eq!(text(&server.raw(&["get", "k"]).stdout), "kept\n");
    assert!(server.raw(&["put", "k", "v", "--ttl", "1ms"]).status.success());
}

#[test]
fn all_keys_are_deleted_by_name_or_by_empty_bounds() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    for call in [Server::raw, Server::txn] {
        for all in [&["delete-range", "--all"][..], &["delete-range", "", ""]] {
            assert!(call(&server, &["put", "k", "v"]).status.success());
            assert_refused(&call(&server, &["delete-range"]), 2, &["START"]);
            assert_refused(&call(&server, &["delete-range", "--prefix", ""]), 2, &["--all"]);
            assert_refused(&call(&server, &["delete-range", "--all", "a", "b"]), 2, &["--all"]);
            assert_eq!(text(&call(&server, &["scan"]).stdout), "k\tv\n");
            assert!(call(&server, all).status.success());
            assert_eq!(text(&call(&server, &["scan"]).stdout), "");
        }
    }
}

#[test]
fn keys_print_escaped_and_read_back() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    assert!(server.raw(&["put", "--hex", "00ff5c41", "0a"]).status.success());
    let listed = text(&server.raw(&["scan", "--keys-only"]).stdout);
    assert_eq!(listed.trim(), r"\x00\xff\\A");
    let json = text(&server.raw(&["--output", "json", "--hex", "get", "00ff5c41"]).stdout);
    assert!(json.contains("0a"), "{json}");
}
