//! What is short for a while stops nobody for longer, and a store that cannot go on ends.

use super::cluster::cluster;
use super::full_disk::SmallDisk;
use super::process::{PINION, Server, found, run, scratch, server, text};
use pinion_capnp::client::Client;
use pinion_capnp::txn::{Get, GetKeys, GetTimestamps, Header, ScanCall, ScanKeys};
use pinion_capnp::{
    Atomicity, ClientError, Operation, OperationKind, Operations, RawCall, RawReply, RawRequest,
    Refusal, Scan,
};
use pinion_txn::Key;
use pinion_types::ColumnFamily;
use std::io::{Read as _, Write as _};
use std::iter::repeat;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Files that the store may have open.
const FILES: usize = 160;
const MIB: usize = 1 << 20;
const FAMILY: ColumnFamily = ColumnFamily::Default;
const WITHIN: Duration = Duration::from_secs(20);

pub(super) fn until(mut is_so: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < WITHIN {
        if is_so() {
            return true;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    false
}

/// Settings with a log whose segments are full after a few large values.
pub(super) fn small_segments(home: &std::path::Path) -> String {
    let settings = home.join("small.toml");
    let text = "[log]\nsegment_size = \"4M\"\nreplay_max = \"16M\"\n[limits]\nvalue_max = \"1M\"\n\
                message_max = \"8M\"\n";
    std::fs::write(&settings, text).unwrap();
    settings.to_str().unwrap().to_owned()
}

/// Bytes that no compression makes fewer.
pub(super) fn noise(seed: usize, len: usize) -> Vec<u8> {
    let mut state = seed as u64 + 1;
    let noise = std::iter::repeat_with(|| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[3]
    });
    noise.take(len).collect()
}

pub(super) fn put_large(server: &Server, number: usize) -> std::process::Output {
    let value = noise(number, MIB - 1);
    server.raw_with_input(&["put", &format!("large{number}"), "-"], &value)
}

/// A store that may have `files` files open.
fn with_few_files(home: &std::path::Path, files: usize, cores: &str) -> Server {
    let (directory, settings) = (home.join("store"), small_segments(home));
    found(&directory);
    let mut limited = Command::new("sh");
    limited.args(["-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\""), PINION]);
    limited.args(["server", "--cores", cores, "--cpus", "none", "--listen", "127.0.0.1:0"]);
    limited.args(["--config", &settings, "--data-dir", directory.to_str().unwrap()]);
    Server::begin(limited)
}

#[test]
fn idle_connections_of_one_core_give_their_slots_to_another_core() {
    let home = scratch();
    let server = with_few_files(home.path(), 2 * FILES, "2");
    let connect = |core: usize| TcpStream::connect(&server.cores[core]).unwrap();
    let _idle: Vec<_> = (0..2 * FILES).map(|_| connect(0)).collect();
    assert!(until(|| {
        std::thread::sleep(Duration::from_millis(300));
        let mut other = connect(1);
        other.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        // The store closes a connection that finds no free slot.
        other.read(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    }));
}

#[test]
fn idle_connections_take_no_descriptor_that_the_store_needs() {
    let home = scratch();
    let server = with_few_files(home.path(), FILES, "1");
    assert!(server.raw(&["put", "before", "kept"]).status.success());
    let idle: Vec<_> =
        (0..2 * FILES).map_while(|_| TcpStream::connect(&server.address).ok()).collect();
    assert!(idle.len() > FILES);
    // Once a later connection is served, the store has accepted all of these. Each keeps its slot
    // for a second from then.
    assert!(until(|| server.raw(&["get", "before"]).status.success()));
    std::thread::sleep(Duration::from_secs(1));
    // Ten segments of the log, and the tables.
    for number in 0..40 {
        let put = put_large(&server, number % 8);
        assert!(put.status.success(), "{number}: {}", text(&put.stderr));
    }
    assert_eq!(text(&server.raw(&["get", "before"]).stdout).trim(), "kept");
}

#[test]
fn a_directory_that_is_gone_for_a_while_stops_writes_for_as_long() {
    let home = scratch();
    let (directory, settings) = (home.path().join("store"), small_segments(home.path()));
    let server = Server::start(&directory, &["--config", &settings]);
    let (log, away) = (directory.join("cores/0/log"), home.path().join("away"));
    assert!(put_large(&server, 0).status.success());
    std::fs::rename(&log, &away).unwrap();
    let refused =
        (1..40).map(|number| put_large(&server, number)).find(|put| !put.status.success());
    let refused = refused.expect("without its directory the log gets no next segment");
    assert!(text(&refused.stderr).contains("cores/0/log"), "{}", text(&refused.stderr));
    assert!(server.raw(&["get", "large0"]).status.success(), "reads go on");
    let status = || cluster(&server, "status");
    let names_it = |status: &Output| text(&status.stdout).contains("store 1: the log in");
    assert!(until(|| names_it(&status())), "{}", text(&status().stdout));
    assert_eq!(status().status.code(), Some(1));
    std::fs::rename(&away, &log).unwrap();
    assert!(until(|| put_large(&server, 50).status.success()), "writes go on");
    assert!(until(|| status().status.success()), "{}", text(&status().stdout));
    drop(server);
    let server = Server::start(&directory, &["--config", &settings]);
    for number in [0, 50] {
        assert!(server.raw(&["get", &format!("large{number}")]).status.success());
    }
}

/// Ends a file system as if its disk had failed: every later write and sync is an error.
fn fail_disk(mounted: &SmallDisk) {
    /// `EXT4_IOC_SHUTDOWN`, and its flag for not writing anything more.
    const SHUTDOWN: libc::c_ulong = 0x8004_587d;
    const NO_LOG_FLUSH: u32 = 2;
    let how = NO_LOG_FLUSH;
    let root = std::fs::File::open(&mounted.0).unwrap();
    // SAFETY: the call reads one number, which is valid through it.
    let done = unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN, &raw const how) };
    assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
}

#[test]
#[ignore = "needs mounts"]
fn a_core_whose_disk_fails_ends_the_process_and_says_why() {
    let home = scratch();
    let mounted = SmallDisk::new(home.path(), 800);
    let directory = mounted.0.join("store");
    found(&directory);
    let said = home.path().join("stderr");
    let mut command = server(&directory, "127.0.0.1:0", &["--cores", "2"]);
    command.stderr(Stdio::from(std::fs::File::create(&said).unwrap()));
    let mut server = Server::begin(command);
    assert!(server.raw(&["put", "key", "value"]).status.success());
    fail_disk(&mounted);
    let _ = server.raw(&["put", "--timeout", "1s", "key", "other"]);
    let mut ended = None;
    assert!(
        until(|| {
            ended = server.ended();
            ended.is_some()
        }),
        "the process ends"
    );
    assert_eq!(ended.unwrap().code(), Some(3));
    let said = std::fs::read_to_string(said).unwrap();
    let last = said.lines().last().unwrap_or_default();
    assert!(last.starts_with("pinion: core ") && last.contains("has stopped serving"), "{said}");
}

/// Passes on what callers send to `server`, and what it answers until `is_deaf` is set.
fn proxy(server: SocketAddr, is_deaf: &Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, is_deaf) = (listener.local_addr().unwrap(), is_deaf.clone());
    std::thread::spawn(move || {
        let (mut caller, _) = listener.accept().unwrap();
        let mut store = TcpStream::connect(server).unwrap();
        let (mut answers, mut to_caller) =
            (store.try_clone().unwrap(), caller.try_clone().unwrap());
        std::thread::spawn(move || {
            let mut buffer = vec![0; 1 << 10];
            while !is_deaf.load(Ordering::Relaxed) {
                match answers.read(&mut buffer) {
                    Ok(length @ 1..) => to_caller.write_all(&buffer[..length]).unwrap(),
                    _ => return,
                }
            }
        });
        let _ = std::io::copy(&mut caller, &mut store);
    });
    address
}

#[test]
fn answers_that_nobody_reads_take_bounded_memory() {
    const CALLS: usize = 200;
    /// Twice what the store may take.
    const RESIDENT_KIB_MAX: u64 = 512 << 10;
    let home = scratch();
    let options = ["--cores", "2", "--memory", "256M"];
    let server = Server::start(&home.path().join("store"), &options);
    let value = vec![b'v'; 8 * MIB];
    for key in ["large", "larger"] {
        assert!(server.raw_with_input(&["put", key, "-"], &value).status.success());
    }
    assert!(server.txn(&["put", "large", &"v".repeat(64 << 10)]).status.success());
    // One of the cores has the region, and the other passes its answers on.
    for core in &server.cores {
        let is_deaf = Arc::new(AtomicBool::new(false));
        let address = proxy(core.parse().unwrap(), &is_deaf);
        let asked = std::thread::spawn(move || {
            pinion_runtime::executor::block_on(async move {
                let client = Client::connect(address).await.unwrap();
                let client = client.with_timeout(Duration::from_secs(3));
                assert!(client.get(FAMILY, b"none").await.unwrap().is_none());
                let command = GetKeys { keys: vec![Key::new(b"large"); 128], read_ts: None };
                let versions = Get { header: Header::default(), command };
                let found = loop {
                    match client.ask_txn(&versions).await {
                        // The region is moving to the other core.
                        Err(ClientError::Refused(
                            Refusal::RegionNotFound(_) | Refusal::NoRegionForKey,
                        )) => {}
                        answer => break answer.unwrap().unwrap(),
                    }
                };
                assert_eq!(found.len(), 128);
                is_deaf.store(true, Ordering::Relaxed);
                let keys = [&b"large"[..], b"larger"];
                let get = async |number: usize| match keys.get(number % 4) {
                    Some(key) => client.get(FAMILY, key).await.is_err(),
                    None => client.ask_txn(&versions).await.is_err(),
                };
                let gets = (0..CALLS).map(get);
                futures_util::future::join_all(gets)
                    .await
                    .into_iter()
                    .filter(|failed| *failed)
                    .count()
            })
        });
        let mut most = 0;
        while !asked.is_finished() {
            most = server.resident_kib().max(most);
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(asked.join().unwrap().unwrap() > CALLS / 2, "the answers were not read");
        assert!(most < RESIDENT_KIB_MAX, "{most} KiB at {core}");
        assert!(server.raw(&["get", "large"]).status.success());
    }
}

/// Short calls with large answers, other than gets.
fn short_calls() -> Vec<RawCall> {
    let (key, value) = (b"large".to_vec(), b"other".to_vec());
    let batch = |keys: &[&[u8]], writes: bool| {
        let mut operations = Operations::default();
        for key in keys {
            operations.push(Operation { family: FAMILY, key, kind: OperationKind::Get });
        }
        if writes {
            operations.push(Operation {
                family: FAMILY,
                key: b"lazy",
                kind: OperationKind::Delete,
            });
        }
        RawCall::Batch { operations, atomicity: Atomicity::PerRegion }
    };
    vec![
        RawCall::CompareAndSwap { family: FAMILY, key, expected: None, value, ttl: None },
        RawCall::Scan(Scan { limit: 1, bytes_max: 1, ..Scan::default() }),
        batch(&[b"large"], true),
        batch(&[b"large", b"nowhere", b"zero"], false),
    ]
}

#[test]
fn large_answers_to_short_calls_take_bounded_memory() {
    const CALLS: usize = 200;
    /// Twice what the store may take.
    const RESIDENT_KIB_MAX: u64 = 512 << 10;
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &["--cores", "2", "--memory", "256M"]);
    assert!(run(&["cluster", "--connect", &server.address, "split", "m", "y"]).status.success());
    assert!(server.raw_with_input(&["put", "large", "-"], &vec![b'v'; 8 * MIB]).status.success());
    for (core, call) in server.cores.iter().flat_map(|core| repeat(core).zip(short_calls())) {
        let is_deaf = Arc::new(AtomicBool::new(false));
        let (address, what) = (proxy(core.parse().unwrap(), &is_deaf), format!("{call:?}"));
        let asked = std::thread::spawn(move || {
            pinion_runtime::executor::block_on(async move {
                let client = Client::connect(address).await.unwrap();
                let request = RawRequest::new(call);
                let bytes = match client.call(&request).await.unwrap() {
                    RawReply::Swap { swapped: false, previous } => previous.unwrap().len(),
                    RawReply::Page(page) => page.pairs.iter().map(|(_, value)| value.len()).sum(),
                    RawReply::Results(results) => results.size_bytes(),
                    other => panic!("{other:?}"),
                };
                assert_eq!(bytes, 8 * MIB);
                is_deaf.store(true, Ordering::Relaxed);
                let client = client.with_timeout(Duration::from_secs(1));
                futures_util::future::join_all((0..CALLS).map(|_| client.call(&request))).await;
            })
        });
        while !asked.is_finished() {
            let resident = server.resident_kib();
            assert!(resident < RESIDENT_KIB_MAX, "{resident} KiB for {what} at {core}");
            std::thread::sleep(Duration::from_millis(10));
        }
        asked.join().unwrap().unwrap();
    }
}

#[test]
fn scans_that_nobody_reads_make_nobody_else_busy() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &["--cores", "2", "--memory", "256M"]);
    let lines: Vec<_> =
        (0..80).map(|key| format!("put\t{key}\t{}\n", "v".repeat(60_000))).collect();
    let file = home.path().join("lines");
    std::fs::write(&file, lines.concat()).unwrap();
    assert!(server.txn(&["run", file.to_str().unwrap()]).status.success());
    for core in &server.cores {
        let is_deaf = Arc::new(AtomicBool::new(false));
        let core = core.parse().unwrap();
        let address = proxy(core, &is_deaf);
        pinion_runtime::executor::block_on(async move {
            let other = Client::connect(core).await.unwrap();
            let read_ts = other.ask_txn(&GetTimestamps { count: 1 }).await.unwrap().first;
            let scan = ScanKeys {
                start: Vec::new(),
                end: Vec::new(),
                read_ts,
                limit: 1000,
                bytes_max: 4 * MIB,
                is_reverse: false,
                keys_only: false,
            };
            let scan = ScanCall { header: Header::default(), command: scan };
            let client = Client::connect(address).await.unwrap();
            let pairs = async |client: &Client| {
                client.ask_txn(&scan).await.map(|page| page.unwrap().pairs().len())
            };
            assert_eq!(pairs(&client).await.unwrap(), 70);
            is_deaf.store(true, Ordering::Relaxed);
            let client = client.with_timeout(Duration::from_secs(1));
            let unread = futures_util::future::join_all((0..100).map(|_| pairs(&client)));
            let others = async {
                for _ in 0..3 {
                    pinion_runtime::sleep(Duration::from_millis(200)).await;
                    let some = futures_util::future::try_join_all((0..6).map(|_| pairs(&other)));
                    assert_eq!(some.await.unwrap(), [70; 6]);
                }
            };
            futures_util::future::join(unread, others).await;
        })
        .unwrap();
    }
}
