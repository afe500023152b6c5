//! Stores within this process. Like a user's tests, it has the system's allocator.

#[path = "../../pinion/doc/embedded.rs"]
mod example;

use crate::process::{scratch, text};
use crate::shortages::until;
use crate::start::disks::mount;
use crate::start::portable::without_io_uring;
use pinion::client::{Client, ColumnFamily, Options};
use pinion::{Builder, Embedded, Error, Io};
use pinion_types::PeerRole;
use std::path::Path;
use std::process::Command;

const FAMILY: ColumnFamily = ColumnFamily::Default;

fn entries(directory: impl AsRef<Path>) -> usize {
    std::fs::read_dir(directory).unwrap().count()
}

/// Starts a cluster, and checks that it is empty and takes a write.
fn start(builder: &Builder) -> Embedded {
    let cluster = builder.start().unwrap();
    let client = cluster.client().blocking();
    assert_eq!(client.get(FAMILY, b"key").unwrap(), None);
    client.put(FAMILY, b"key", b"value", None).unwrap();
    assert_eq!(client.get(FAMILY, b"key").unwrap().unwrap(), "value");
    cluster
}

/// Runs `body` as the only test of a new process, which `prepare` sets up.
fn alone(name: &str, prepare: fn(Command) -> Command, body: fn()) {
    const IS_ALONE: &str = "EMBEDDED_TEST_IS_ALONE";
    if std::env::var_os(IS_ALONE).is_some() {
        return body();
    }
    let mut test = prepare(Command::new(std::env::current_exe().unwrap()));
    test.args(["--exact", &format!("embedded::{name}")]).env(IS_ALONE, "1");
    let output = test.output().unwrap();
    let said = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
}

#[test]
fn a_cluster_starts_replicated_and_a_drop_removes_it() {
    let home = scratch();
    let cluster = start(&Embedded::builder().stores(3).temp_dir(home.path()));
    for info in cluster.client().blocking().regions().unwrap() {
        let roles: Vec<_> = info.region.peers.iter().map(|peer| peer.role).collect();
        assert_eq!(roles, [PeerRole::Voter; 3]);
    }
    let other = Client::connect_blocking(&cluster.addresses()[2..], Options::default()).unwrap();
    assert_eq!(other.blocking().get(FAMILY, b"key").unwrap().unwrap(), "value");
    assert_eq!(entries(&home), 3);
    drop(cluster);
    assert_eq!(entries(&home), 0);
}

#[test]
fn stores_that_start_at_once_are_independent() {
    let starts = [Io::Auto, Io::Portable].map(|io| {
        let builder = Embedded::builder().io(io).cores(2).memory_bytes(128 << 20);
        std::thread::spawn(move || start(&builder.temp_dir(env!("CARGO_TARGET_TMPDIR"))))
    });
    let [first, second] = starts.map(|start| start.join().unwrap());
    first.client().blocking().delete(FAMILY, b"key").unwrap();
    first.stop().unwrap();
    assert_eq!(second.client().blocking().get(FAMILY, b"key").unwrap().unwrap(), "value");
    second.stop().unwrap();
}

#[test]
fn a_task_of_tokio_that_panics_leaves_no_data() {
    let home = scratch();
    let builder = Embedded::builder().temp_dir(home.path());
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let task = runtime.spawn(async move {
        let store = builder.start().unwrap();
        store.client().put(FAMILY, b"key", b"value", None).await.unwrap();
        panic!("on purpose");
    });
    let panic = runtime.block_on(task).unwrap_err().into_panic();
    assert_eq!(panic.downcast_ref(), Some(&"on purpose"));
    assert_eq!(entries(&home), 0);
}

#[test]
fn wrong_settings_are_named() {
    let builder = Embedded::builder;
    for (builder, named) in [
        (builder().stores(0), "stores is 0"),
        (builder().stores(17), "1 to 16"),
        (builder().cores(0), "cores is 0"),
        (builder().cores(usize::MAX), "1 to 256"),
        (builder().memory_bytes(0), "memory is 0"),
        (builder().cores(2).memory_bytes(64 << 20), "at least 128M"),
    ] {
        let error = builder.start().unwrap_err();
        assert!(matches!(&error, Error::Settings(why) if why.contains(named)), "{error}");
    }
    let error = builder().temp_dir(scratch().path().join("absent")).start().unwrap_err();
    assert!(matches!(&error, Error::Store(why) if why.contains("absent")), "{error}");
}

#[test]
#[ignore = "needs mounts"]
fn a_store_needs_no_direct_io() {
    let home = scratch();
    let memory = mount("ramfs", "none", &home.path().join("memory"));
    start(&Embedded::builder().temp_dir(&memory.0)).stop().unwrap();
}

#[test]
fn a_store_needs_no_io_uring() {
    alone("a_store_needs_no_io_uring", without_io_uring, || {
        let home = scratch();
        let builder = Embedded::builder().temp_dir(home.path());
        start(&builder).stop().unwrap();
        let error = builder.io(Io::Uring).start().unwrap_err();
        assert!(error.to_string().contains("io_uring is refused"), "{error}");
        assert_eq!(entries(&home), 0);
    });
}

#[test]
fn no_handler_logger_or_thread_stays() {
    alone("no_handler_logger_or_thread_stays", std::convert::identity, || {
        let state = || {
            let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
            let signals = |name| {
                let mask = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
                // The C library handles some signals above 31 from the first thread on.
                u64::from_str_radix(mask.trim(), 16).unwrap() & 0x7fff_ffff
            };
            (["SigCgt:", "SigBlk:"].map(signals), entries("/proc/self/task"), log::max_level())
        };
        let before = state();
        drop(start(&Embedded::builder()));
        assert!(until(|| state() == before), "{before:?} became {:?}", state());
    });
}
