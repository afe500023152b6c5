//! A full disk: writes are refused, reads go on, and writes too once there is space again. On a
//! file system of its own, which takes root.

use super::cluster::wait_until;
use super::process::{Server, assert_refused, scratch, text};
use super::shortages::{noise, put_large, small_segments, until};
use pinion_capnp::client::Client;
use pinion_types::ColumnFamily;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A small ext4 on a loop device.
pub(super) struct SmallDisk(pub(super) PathBuf);

impl SmallDisk {
    pub(super) fn new(home: &Path, mebibytes: u64) -> Self {
        let (image, directory) = (home.join("image"), home.join("mounted"));
        std::fs::File::create(&image).unwrap().set_len(mebibytes << 20).unwrap();
        std::fs::create_dir(&directory).unwrap();
        let run =
            |command: &mut Command| assert!(command.status().unwrap().success(), "{command:?}");
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image));
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&directory));
        Self(directory)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
#[ignore = "needs mounts"]
fn a_full_disk_refuses_writes_until_there_is_space() {
    let home = scratch();
    let mounted = SmallDisk::new(home.path(), 600);
    let ballast = mounted.0.join("ballast");
    std::fs::write(&ballast, vec![1; 128 << 20]).unwrap();
    let server = Server::start(&mounted.0.join("store"), &[]);
    assert!(server.raw(&["put", "before", "kept"]).status.success());
    let value: Vec<_> = noise(0, 4 << 20).into_iter().map(|byte| b'a' + byte % 26).collect();
    let mut written = 0;
    let refused = loop {
        let put = server.raw_with_input(&["put", &format!("large{written:04}"), "-"], &value);
        if !put.status.success() {
            break put;
        }
        written += 1;
        assert!(written < 1000, "the disk never filled");
    };
    assert_refused(&refused, 3, &["disk"]);
    assert!(text(&refused.stderr).to_lowercase().contains("full"), "{}", text(&refused.stderr));
    assert!(written > 10, "{written}");
    assert!(super::usage::rows(&server, "").starts_with("large"));
    assert_eq!(text(&server.raw(&["get", "before"]).stdout).trim(), "kept");
    assert_eq!(server.raw(&["get", "large0000"]).stdout.len(), value.len() + 1);
    // Callers make space by deleting.
    assert!(server.raw(&["delete", "large0001"]).status.success());
    assert_eq!(server.raw(&["get", "large0001"]).status.code(), Some(1));

    std::fs::remove_file(&ballast).unwrap();
    let again = (0..100).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(100));
        server.raw(&["put", "after", "room"]).status.success()
    });
    assert!(again, "writes go on when there is room");
    drop(server);
    let server = Server::start(&mounted.0.join("store"), &[]);
    assert_eq!(text(&server.raw(&["get", "after"]).stdout).trim(), "room");
    for number in (0..written).filter(|number| *number != 1) {
        assert_eq!(
            server.raw(&["get", &format!("large{number:04}")]).stdout.len(),
            value.len() + 1
        );
    }
}

#[test]
#[ignore = "needs mounts"]
fn what_is_deleted_on_a_full_disk_gives_its_space_back() {
    let home = scratch();
    let mounted = SmallDisk::new(home.path(), 160);
    let settings = small_segments(home.path());
    let server = Server::start(&mounted.0.join("store"), &["--config", &settings]);
    let put = |number: usize| put_large(&server, number).status.success();
    assert!((0..300).any(|number| !put(number)), "the disk never filled");
    assert!(server.raw(&["delete-range", "large1", ""]).status.success());
    // No other write comes.
    assert!(until(|| put(400)), "writes go on");
    assert!(server.raw(&["get", "large0"]).status.success());
}

#[test]
#[ignore = "needs mounts"]
fn single_keys_that_are_deleted_give_their_space_back() {
    let home = scratch();
    let mounted = SmallDisk::new(home.path(), 160);
    let settings = small_segments(home.path());
    let server = Server::start(&mounted.0.join("store"), &["--config", &settings]);
    let taken = (0..300).find(|number| !put_large(&server, *number).status.success());
    let taken = taken.expect("the disk never filled");
    // One call makes one table. Several would make a compaction due by their number.
    let keys: Vec<_> = (1..taken).map(|number| format!("large{number}").into_bytes()).collect();
    let address = server.address.parse().unwrap();
    let deleted = pinion_runtime::executor::block_on(async move {
        Client::connect(address).await?.batch_delete(ColumnFamily::Default, &keys).await
    });
    deleted.unwrap().unwrap();
    // A flush alone frees a few segments of the log. The store may then take writes again, and
    // compacts only when they have filled the disk once more.
    let has_space = || {
        put_large(&server, 400);
        free_mebibytes(&mounted) > taken / 2
    };
    assert!(until(has_space), "the room of {taken} values");
    assert!(until(|| put_large(&server, 400).status.success()), "writes go on");
    assert!(server.raw(&["get", "large0"]).status.success());
}

fn free_mebibytes(mounted: &SmallDisk) -> usize {
    let shown = Command::new("df").args(["-m", "--output=avail"]).arg(&mounted.0).output().unwrap();
    text(&shown.stdout).split_whitespace().last().unwrap().parse().unwrap()
}

#[test]
#[ignore = "needs mounts"]
fn stores_that_join_a_full_one_get_its_regions() {
    let home = scratch();
    let mounted = SmallDisk::new(home.path(), 160);
    let full = Server::start(&mounted.0.join("store"), &["--config", &small_segments(home.path())]);
    assert!(put_large(&full, 0).status.success());
    // Less than the store keeps for itself. It frees space if it was preparing a segment meanwhile.
    assert!(until(|| {
        fill_up(&mounted, 4 << 20);
        !full.raw(&["put", "small", "value"]).status.success()
    }));
    let options = ["--join", &full.address, "--config", &small_segments(home.path())];
    let others = ["2", "3"].map(|name| Server::start(&home.path().join(name), &options));
    wait_until(&full.address, |status| {
        let few = status["regions_with_few_voters"].as_array();
        status["stores"] == 3 && few.is_some_and(Vec::is_empty)
    });
    drop(full);
    assert!(until(|| others[0].raw(&["get", "large0"]).status.success()));
    assert!(until(|| put_large(&others[0], 400).status.success()), "writes go on");
}

/// Takes all free space but `left` bytes, as another program might.
fn fill_up(mounted: &SmallDisk, left: u64) -> std::fs::File {
    let path = mounted.0.join("ballast");
    let mut ballast = std::fs::File::options().create(true).append(true).open(path).unwrap();
    for bytes in [1 << 20, 1 << 10] {
        while ballast.write_all(&vec![1; bytes]).is_ok() {}
    }
    ballast.set_len(ballast.metadata().unwrap().len().saturating_sub(left)).unwrap();
    ballast.sync_all().unwrap();
    ballast
}

#[test]
#[ignore = "needs mounts"]
fn a_store_starts_again_and_again_without_a_free_byte() {
    let home = scratch();
    let mounted = SmallDisk::new(home.path(), 200);
    let directory = mounted.0.join("store");
    let server = Server::start(&directory, &["--config", &small_segments(home.path())]);
    assert!((0..12).all(|number| put_large(&server, number).status.success()));
    drop(server);
    // With this memtable, the replay would have to flush more than the reserve takes.
    let settings = home.path().join("smaller.toml");
    let before = std::fs::read_to_string(small_segments(home.path())).unwrap();
    std::fs::write(&settings, before + "[tree]\nmemtable_size = \"1M\"\n").unwrap();
    for _ in 0..3 {
        let _rest = fill_up(&mounted, 0);
        let server = Server::start(&directory, &["--config", settings.to_str().unwrap()]);
        for key in ["large0", "large11"] {
            assert!(server.raw(&["get", key]).status.success());
        }
    }
}
