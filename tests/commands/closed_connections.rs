//! A store logs and counts the connections that it closes.

use super::cluster::cluster;
use super::process::{Server, found, scratch, server};
use super::scheduler::wait_for;
use pinion_harness::server::{PATIENCE, free_port};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

/// The header of a message with 2^30 segments.
const GARBAGE: [u8; 8] = [0, 0, 0, 0x40, 1, 0, 0, 0];
/// The header of a message of 3 GiB.
const HUGE: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 0x18];
/// The header of a message of 2 MiB.
const LARGE: [u8; 8] = [0, 0, 0, 0, 0, 0, 4, 0];

/// A store with a status port, whose log is a file.
struct MonitoredStore {
    server: Server,
    status: String,
    log: PathBuf,
}

impl MonitoredStore {
    fn start(directory: &Path, more: &[&str]) -> Self {
        if !more.contains(&"--join") {
            found(directory);
        }
        let status = format!("127.0.0.1:{}", free_port().unwrap());
        let log = directory.with_extension("log");
        let mut command = server(directory, "127.0.0.1:0", more);
        command.args(["--status", &status]).stderr(File::create(&log).unwrap());
        Self { server: Server::begin(command), status, log }
    }

    /// Sends bytes, and waits until the store closes the connection. Returns this end's address.
    fn provoke(&self, bytes: &[u8]) -> String {
        let mut stream = TcpStream::connect(&self.server.address).unwrap();
        let address = stream.local_addr().unwrap().to_string();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(bytes).unwrap();
        stream.read_to_end(&mut Vec::new()).unwrap();
        address
    }

    fn closed(&self, reason: &str) -> usize {
        let mut stream = TcpStream::connect(&self.status).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let page = std::io::read_to_string(stream).unwrap();
        let series = format!(r#"pinion_connections_closed_total{{core="0",reason="{reason}"}} "#);
        page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap_or(0)
    }
}

/// The lines of a log about closed connections, without their beginning.
fn closes(log: &Path) -> Vec<String> {
    let log = std::fs::read_to_string(log).unwrap();
    log.lines().filter_map(|line| Some(line.split_once("closes: ")?.1.to_owned())).collect()
}

#[test]
fn each_close_is_counted_and_is_logged_or_said_to_be_left_out() {
    const FLOOD: usize = 200;
    let home = scratch();
    let store = MonitoredStore::start(&home.path().join("store"), &[]);
    let begun = std::time::Instant::now();
    let flood: Vec<_> = (0..FLOOD).map(|_| store.provoke(&GARBAGE)).collect();
    let periods = usize::try_from(begun.elapsed().as_secs()).unwrap() / 10 + 2;
    // The flood hides no close for another reason.
    let huge = store.provoke(&HUGE);
    let stalled = store.provoke(&[&LARGE[..], &vec![0; 1 << 20]].concat());
    for (address, reason, detail) in [
        (&flood[0], "protocol_error", "does not look like Cap'n Proto"),
        (&huge, "message_too_large", "is over the limit"),
        (&stalled, "stalled_upload", "did not come for 10s"),
    ] {
        let start = format!("closed the connection from {address} ({reason}): ");
        let is_it = |line: &String| line.starts_with(&start) && line.contains(detail);
        wait_for(&start, || closes(&store.log).iter().any(is_it));
    }
    let of_flood = || closes(&store.log).into_iter().filter(|it| it.contains("(protocol_error)"));
    // A line about one connection has no number as its second word.
    let count = |line: String| line.split(' ').nth(1).unwrap().parse().unwrap_or(1_usize);
    wait_for("the log does not add up", || of_flood().map(count).sum::<usize>() == FLOOD);
    assert!(of_flood().count() <= 6 * periods, "{:#?}", closes(&store.log));
    let counts =
        || ["protocol_error", "message_too_large", "stalled_upload"].map(|it| store.closed(it));
    wait_for("the metric does not add up", || counts() == [FLOOD, 1, 1]);
}

#[test]
fn a_healthy_cluster_logs_no_close_from_its_start_to_its_stop() {
    let home = scratch();
    let settings = home.path().join("pinion.toml");
    std::fs::write(&settings, "[limits]\nidle_seconds_max = 2\n").unwrap();
    let config = ["--config", settings.to_str().unwrap()];
    let first = MonitoredStore::start(&home.path().join("1"), &config);
    let join = [&config[..], &["--join", &first.server.address]].concat();
    let second = MonitoredStore::start(&home.path().join("2"), &join);
    assert!(cluster(&second.server, "stores").status.success());
    assert!(second.server.raw(&["put", "k", "v"]).status.success());
    // A port check leaves by itself, and a silent client is closed as idle.
    drop(TcpStream::connect(&first.server.address).unwrap());
    first.provoke(&[]);
    wait_for("no idle connection is counted", || first.closed("idle") > 0);
    for store in [second, first] {
        let _open = TcpStream::connect(&store.server.address).unwrap();
        assert!(store.server.stop().success());
        assert_eq!(closes(&store.log), [""; 0]);
    }
}
