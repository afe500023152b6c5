//! `pinion cluster clients`.

use super::cluster::cluster;
use super::process::{PINION, Server, assert_refused, run, scratch, text};
use super::scheduler::wait_for;
use capnp_rpc::rpc_capnp::message;
use pinion_capnp::generated::pinion_capnp::pinion;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

/// Opens a connection that gives itself a name.
fn named(server: &Server, name: &[u8]) -> TcpStream {
    let [mut first, mut second] = [(); 2].map(|()| capnp::message::Builder::new_default());
    first.init_root::<message::Builder<'_>>().init_bootstrap();
    let mut call = second.init_root::<message::Builder<'_>>().init_call();
    call.set_question_id(1);
    call.set_interface_id(<pinion::Client as capnp::traits::HasTypeId>::TYPE_ID);
    call.set_method_id(11);
    call.reborrow().init_target().set_imported_cap(0);
    let mut params: pinion::describe_params::Builder<'_> =
        call.init_params().get_content().init_as();
    params.set_name(capnp::text::Reader(name));
    params.set_low_priority(true);
    let mut stream = TcpStream::connect(&server.address).unwrap();
    stream.set_read_timeout(Some(pinion_harness::server::PATIENCE)).unwrap();
    for message in [first, second] {
        stream.write_all(&capnp::serialize::write_message_to_words(&message)).unwrap();
    }
    stream
}

fn rows(server: &Server, options: &str) -> Vec<serde_json::Value> {
    let output = cluster(server, &format!("clients --output json {options}"));
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn connections_are_listed_as_text_and_closed() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let mut hostile = named(&server, b"\x1b[2J\n\xff");
    let _many: Vec<_> = (0..50).map(|_| named(&server, b"many")).collect();
    wait_for("the names are missing", || rows(&server, "--name many").len() == 50);
    let address = hostile.local_addr().unwrap().to_string();
    let by_address = format!("--address {address}");
    wait_for("no name", || rows(&server, &by_address)[0]["name"] == r"\x1b[2J\x0a\xff");

    let table = text(&cluster(&server, &format!("clients {by_address}")).stdout);
    let row: Vec<_> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(row[1..5], [address.as_str(), "-", r"\x1b[2J\x0a\xff", "1"]);
    assert!(table.ends_with("low priority\n"), "{table}");
    for (options, lines) in [("", 51), (" --limit 40", 41)] {
        let listed = cluster(&server, &format!("clients --name many{options}"));
        assert_eq!(text(&listed.stdout).lines().count(), lines);
    }
    let top = text(&run(&["top", "--once", "--connect", &server.address]).stdout);
    assert!(top.contains(" many ") && !top.contains('\x1b'), "{top}");

    assert_refused(&cluster(&server, "clients close"), 2, &["ID"]);
    assert_refused(&cluster(&server, "clients close 7"), 2, &["expected an id"]);
    assert_refused(&cluster(&server, "clients --store 9"), 3, &["no store 9"]);
    let preview = text(&cluster(&server, "clients close --name many --dry-run").stdout);
    assert!(preview.ends_with("would close 50 connections\n"), "{preview}");
    let close = format!("clients close {}", row[0]);
    assert!(text(&cluster(&server, &close).stdout).ends_with("closed 1 connection\n"));
    let mut said = Vec::new();
    hostile.read_to_end(&mut said).unwrap();
    assert!(String::from_utf8_lossy(&said).contains("an administrator has closed"));
    assert_refused(&cluster(&server, &close), 1, &["no open connection matches"]);
    assert_eq!(rows(&server, "--name many").len(), 50);
}

#[test]
fn a_command_names_itself_and_asks_for_a_low_priority() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let line = "bench raw --workload get --records 1 --rate 20 --duration 1m --connections 2 \
                --low-priority --connect";
    let mut command = Command::new(PINION);
    command.args(line.split(' ')).arg(&server.address).env("PINION_REPORTS", "none");
    let mut bench = command.stdout(Stdio::null()).spawn().unwrap();
    wait_for("the benchmark's connections are not listed", || {
        let is_low = |row: &serde_json::Value| row["is_low_priority"] == true;
        rows(&server, "--store 1").iter().any(|row| row["name"] == "pinion bench" && is_low(row))
    });
    bench.kill().unwrap();
    bench.wait().unwrap();
}
