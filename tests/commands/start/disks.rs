//! Stores on the disks and file systems that operators have. Mounting them takes root.

use crate::full_disk::SmallDisk;
use crate::process::{Server, assert_refused, found, run, scratch, server, text};
use crate::shortages::until;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

/// Runs a program that must succeed, and returns what it has printed.
fn tool(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {}", text(&output.stderr));
    text(&output.stdout).trim().to_owned()
}

pub(crate) fn mount(kind: &str, device: &str, directory: &Path) -> SmallDisk {
    fs::create_dir(directory).unwrap();
    tool("mount", &["-t", kind, device, directory.to_str().unwrap()]);
    SmallDisk(directory.to_owned())
}

/// A loop device whose minor number is not 0.
struct LoopDevice(String);

impl LoopDevice {
    fn new(image: &Path, sector_bytes: &str) -> Self {
        File::create(image).unwrap().set_len(400 << 20).unwrap();
        let arguments = ["--find", "--show", "--partscan", image.to_str().unwrap()];
        let mut disk = Self(tool("losetup", &arguments));
        if disk.0 == "/dev/loop0" {
            disk = Self(tool("losetup", &arguments));
        }
        tool("losetup", &["--sector-size", sector_bytes, &disk.0]);
        assert_eq!(tool("blockdev", &["--getss", &disk.0]), sector_bytes);
        disk
    }
}

impl Drop for LoopDevice {
    /// The kernel keeps the device for as long as it is mounted.
    fn drop(&mut self) {
        let _ = Command::new("losetup").args(["--detach", &self.0]).status();
    }
}

fn fresh_ext4(device: &str, directory: &Path) -> SmallDisk {
    tool("mkfs.ext4", &["-q", "-m", "0", device]);
    let mounted = mount("ext4", device, directory);
    assert!(directory.join("lost+found").is_dir());
    mounted
}

/// A store that soon flushes its memtables.
fn start(directory: &Path) -> Server {
    let settings = directory.with_extension("toml");
    let small = "[log]\nsegment_size = \"4M\"\n[tree]\nmemtable_size = \"1M\"\n\
                 [limits]\nvalue_max = \"1M\"\nmessage_max = \"8M\"\n";
    fs::write(&settings, small).unwrap();
    Server::start(directory, &["--config", settings.to_str().unwrap()])
}

/// Lines of keys and values, 1.5 MB in all. Their odd lengths put blocks across sectors.
fn pairs(prefix: &str) -> String {
    let line = |number: usize| format!("{prefix}{number:04}\t{number:x<0$}\n", 1000 + number);
    (0..1000).map(line).collect()
}

fn tables(directory: &Path) -> String {
    // Files come and go meanwhile, so the status means nothing.
    text(&Command::new("find").arg(directory).args(["-name", "*.sst"]).output().unwrap().stdout)
}

/// Writes the pairs until a new table is there, and ends the store with SIGKILL.
fn fill_and_kill(directory: &Path, prefix: &str) {
    let (server, before) = (start(directory), tables(directory));
    for _ in 0..3 {
        let put = server.raw_with_input(&["batch-put", "-"], pairs(prefix).as_bytes());
        assert!(put.status.success(), "{}", text(&put.stderr));
    }
    assert!(until(|| tables(directory) != before), "no memtable was flushed");
}

/// Asserts that `inspect` and a restarted store both read the directory.
fn assert_holds(directory: &Path, expected: &str) {
    for view in [&[][..], &["verify"], &["log"], &["key", "a0777"]] {
        let shown = run(&[&["inspect", directory.to_str().unwrap()], view].concat());
        assert!(shown.status.success(), "{view:?}: {}", text(&shown.stderr));
    }
    let scan = start(directory).raw(&["scan", "--limit", "5000"]);
    assert!(text(&scan.stdout) == expected, "{}", text(&scan.stderr));
}

#[test]
#[ignore = "needs mounts"]
fn a_store_runs_at_the_root_of_a_fresh_ext4_with_sectors_of_4096_bytes() {
    let home = scratch();
    let disk = LoopDevice::new(&home.path().join("image"), "4096");
    let root = fresh_ext4(&disk.0, &home.path().join("root"));
    found(&root.0);
    fill_and_kill(&root.0, "a");
    assert_holds(&root.0, &pairs("a"));
}

/// On a machine without NVMe the partition is the device 259:0, which has no queue in sysfs.
#[test]
#[ignore = "needs mounts"]
fn a_directory_from_sectors_of_512_bytes_runs_on_a_partition_with_sectors_of_4096() {
    let home = scratch();
    let small = LoopDevice::new(&home.path().join("small"), "512");
    let old = fresh_ext4(&small.0, &home.path().join("old"));
    found(&old.0);
    fill_and_kill(&old.0, "a");

    let large = LoopDevice::new(&home.path().join("large"), "4096");
    tool("addpart", &[&large.0, "1", "2048", "800000"]);
    let new = fresh_ext4(&format!("{}p1", large.0), &home.path().join("new"));
    tool("cp", &["-aT", old.0.to_str().unwrap(), new.0.to_str().unwrap()]);
    fill_and_kill(&new.0, "b");
    assert_holds(&new.0, &(pairs("a") + &pairs("b")));
}

#[test]
#[ignore = "needs mounts"]
fn a_store_on_tmpfs_serves_and_warns() {
    const WARNING: &str = "nothing there survives a power cut";
    let home = scratch();
    let memory = mount("tmpfs", "none", &home.path().join("memory"));
    for (directory, warns) in [(&memory.0, true), (&home.path().join("disk"), false)] {
        let init = run(&["init", "--data-dir", directory.to_str().unwrap()]);
        assert!(init.status.success());
        assert_eq!(text(&init.stderr).contains(WARNING), warns);
    }
    let (mut command, log) = (server(&memory.0, "127.0.0.1:0", &[]), home.path().join("log"));
    command.stderr(File::create(&log).unwrap());
    let running = Server::begin(command);
    assert!(running.raw(&["put", "k", "v"]).status.success());
    assert!(until(|| fs::read_to_string(&log).unwrap().contains(WARNING)));
}

#[test]
#[ignore = "needs mounts and io_uring"]
fn a_file_system_without_direct_io_is_refused_with_the_reason() {
    let home = scratch();
    let memory = mount("ramfs", "none", &home.path().join("memory"));
    let shown = memory.0.to_str().unwrap();
    assert_refused(&run(&["init", "--data-dir", shown]), 3, &[shown, "refuses direct I/O"]);
}

/// ramfs also reserves no space, and reports no size.
#[test]
#[ignore = "needs mounts"]
fn the_portable_machine_serves_from_a_file_system_without_direct_io() {
    let home = scratch();
    let memory = mount("ramfs", "none", &home.path().join("memory"));
    let shown = memory.0.to_str().unwrap();
    let init = run(&["init", "--io", "portable", "--data-dir", shown]);
    assert_refused(&init, 0, &["nothing there survives a power cut"]);
    let start = || Server::start(&memory.0, &["--io", "portable"]);
    let put = start().raw_with_input(&["batch-put", "-"], pairs("a").as_bytes());
    assert!(put.status.success(), "{}", text(&put.stderr));
    let verified = run(&["inspect", shown, "verify", "--io", "portable"]);
    assert!(verified.status.success(), "{}", text(&verified.stderr));
    let scan = start().raw(&["scan", "--limit", "5000"]);
    assert!(text(&scan.stdout) == pairs("a"), "{}", text(&scan.stderr));
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let home = scratch();
    let (format, plain) = (home.path().join("PINION"), home.path().join("plain"));
    fs::create_dir(&format).unwrap();
    fs::write(&plain, "").unwrap();
    for (directory, named) in [(home.path(), &format), (&plain, &plain)] {
        let (shown, named) = (directory.to_str().unwrap(), [named.to_str().unwrap()]);
        assert_refused(&server(directory, "127.0.0.1:0", &[]).output().unwrap(), 3, &named);
        assert_refused(&run(&["init", "--data-dir", shown]), 3, &named);
        assert_refused(&run(&["inspect", shown]), 3, &named);
    }
}

#[test]
#[ignore = "needs mounts and btrfs"]
fn a_store_deletes_and_starts_on_a_full_btrfs() {
    let home = scratch();
    let image = home.path().join("image");
    File::create(&image).unwrap().set_len(256 << 20).unwrap();
    tool("mkfs.btrfs", &["-q", image.to_str().unwrap()]);
    let root = mount("btrfs", image.to_str().unwrap(), &home.path().join("root"));
    // The segments of a copy need space for each overwrite, as those of earlier releases do.
    let (original, store) = (home.path().join("store"), root.0.join("store"));
    assert!(start(&original).stop().success());
    tool("cp", &["-r", "--sparse=never", original.to_str().unwrap(), store.to_str().unwrap()]);
    let (ballast, mut len) = (File::create(root.0.join("ballast")).unwrap(), 0);
    let mut fill = || {
        rustix::fs::syncfs(&ballast).unwrap();
        for piece in [4 << 20, 4 << 10] {
            while fallocate(&ballast, FallocateFlags::empty(), len, piece).is_ok() {
                len += piece;
            }
        }
    };
    let first = start(&store);
    assert!(first.raw(&["put", "early", "kept"]).status.success());
    fill();
    assert!(until(|| first.raw(&["delete", "other"]).status.success()));
    assert!(first.stop().success());
    fill();
    let settings = original.with_extension("toml");
    let second = Server::start(&store, &["--config", settings.to_str().unwrap()]);
    assert_eq!(text(&second.raw(&["get", "early"]).stdout), "kept\n");
    ballast.set_len(0).unwrap();
    rustix::fs::syncfs(&ballast).unwrap();
    assert!(until(|| second.raw(&["put", "late", "taken"]).status.success()));
    let segments = fs::read_dir(store.join("cores/0/log")).unwrap();
    let flags = |path| rustix::fs::ioctl_getflags(File::open(path).ok()?).ok();
    let mut flags = segments.filter_map(|entry| flags(entry.unwrap().path()));
    assert!(flags.any(|flags| flags.contains(rustix::fs::IFlags::NOCOW)));
}
