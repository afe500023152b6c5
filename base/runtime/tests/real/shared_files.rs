//! A file keeps its content for its other names and for its readers.

use super::scratch;
use futures_util::future::join;
use pinion_runtime::executor::Io;
use pinion_runtime::fs;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

const LARGE_BYTES: u64 = 8 << 20;

on_both_machines! {
    a_reader_keeps_all_of_a_removed_file,
    a_name_never_has_a_part_of_a_file_that_is_being_removed,
    the_removal_of_a_symbolic_link_leaves_its_target,
    a_leftover_of_an_atomic_write_keeps_its_content_for_another_name,
}

fn make_large(path: &Path) {
    File::create_new(path).unwrap().set_len(LARGE_BYTES).unwrap();
}

fn a_reader_keeps_all_of_a_removed_file(io: Io) {
    let path = scratch(io, "reader").join("table");
    make_large(&path);
    let reader = File::open(&path).unwrap();
    io.block_on(fs::remove_large_file(path.clone())).unwrap().unwrap();
    assert!(!path.exists());
    assert_eq!(reader.metadata().unwrap().len(), LARGE_BYTES);
}

fn a_name_never_has_a_part_of_a_file_that_is_being_removed(io: Io) {
    let dir = scratch(io, "race");
    let path = dir.join("table");
    let link = dir.join("link");
    make_large(&path);
    io.block_on(async move {
        let (removed, linked) =
            join(fs::remove_large_file(&path), fs::hard_link(&path, &link)).await;
        removed.unwrap();
        match linked {
            Ok(()) => assert_eq!(link.metadata().unwrap().len(), LARGE_BYTES),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::NotFound),
        }
    })
    .unwrap();
}

fn the_removal_of_a_symbolic_link_leaves_its_target(io: Io) {
    let dir = scratch(io, "symbolic");
    make_large(&dir.join("target"));
    std::os::unix::fs::symlink("target", dir.join("link")).unwrap();
    io.block_on(fs::remove_large_file(dir.join("link"))).unwrap().unwrap();
    assert!(!dir.join("link").is_symlink());
    assert_eq!(dir.join("target").metadata().unwrap().len(), LARGE_BYTES);
}

fn a_leftover_of_an_atomic_write_keeps_its_content_for_another_name(io: Io) {
    let dir = scratch(io, "leftover");
    std::fs::write(dir.join("other"), "kept").unwrap();
    std::fs::hard_link(dir.join("other"), dir.join("file.new")).unwrap();
    io.block_on(fs::write_atomically(dir.join("file"), b"written")).unwrap().unwrap();
    assert_eq!(std::fs::read(dir.join("file")).unwrap(), b"written");
    assert_eq!(std::fs::read(dir.join("other")).unwrap(), b"kept");
}

/// sshfs and its server, joined by a pair of sockets. The mount is in a namespace that ends with
/// sshfs, so a test that is killed leaves none behind.
struct Sshfs {
    client: Child,
    server: Child,
}

impl Sshfs {
    fn start(served: &Path, mount_point: &Path) -> Self {
        let spawn = |command: &mut Command, socket: UnixStream| {
            let socket = OwnedFd::from(socket);
            command.stdin(socket.try_clone().unwrap()).stdout(socket).spawn().unwrap()
        };
        let (near, far) = UnixStream::pair().unwrap();
        let mut client = Command::new("unshare");
        client.args(["--mount", "sshfs", "-f", "-o", "passive"]);
        client.arg(format!(":{}", served.display())).arg(mount_point);
        Self {
            server: spawn(&mut Command::new("/usr/lib/openssh/sftp-server"), far),
            client: spawn(&mut client, near),
        }
    }
}

impl Drop for Sshfs {
    fn drop(&mut self) {
        for process in [&mut self.client, &mut self.server] {
            drop(process.kill());
            drop(process.wait());
        }
    }
}

#[test]
#[ignore = "needs sshfs"]
fn a_file_keeps_its_other_name_where_every_link_count_is_one() {
    let served = scratch(Io::Portable, "sshfs-served");
    let mount_point = scratch(Io::Portable, "sshfs-mounted").canonicalize().unwrap();
    make_large(&served.join("left"));
    let mut sshfs = Sshfs::start(&served, &mount_point);
    let mounted = format!("/proc/{}/root{}", sshfs.client.id(), mount_point.display());
    let left = Path::new(&mounted).join("left");
    while !left.exists() {
        assert_eq!(sshfs.client.try_wait().unwrap(), None, "sshfs has ended");
        std::thread::sleep(Duration::from_millis(5));
    }
    std::fs::hard_link(&left, left.with_file_name("right")).unwrap();
    assert_eq!(left.metadata().unwrap().nlink(), 1);
    Io::Portable.block_on(fs::remove_large_file(left)).unwrap().unwrap();
    assert_eq!(served.join("right").metadata().unwrap().len(), LARGE_BYTES);
    assert_eq!(served.read_dir().unwrap().count(), 1, "a hidden name is left");
}
