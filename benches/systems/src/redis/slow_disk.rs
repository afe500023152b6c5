//! A disk like those of a cloud: a write takes at least 1 ms, and 3,000 fit in a second at most.
//!
//! It is an ext4 on a loop device over nbdkit, which keeps the data in memory. nbdkit serves three
//! connections, and each write holds one for 1 ms. A cgroup's limit would instead let a burst of
//! writes pass and then stall the rest. The device has no write cache, so it gets no flushes.

use crate::server::{Server, fresh};
use crate::{setup, shell, stores};
use anyhow::{Context, Result, anyhow, ensure};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Instant;

const NBDKIT: &str = "--unix - --threads 1 --filter=delay memory 16G delay-write=1ms";
/// With three threads on one connection, two writers were hardly faster than one.
const NBDFUSE: &str = r#"nbdfuse --connections 3 shown/disk --unix "$unixsocket""#;
/// Removes the disk when its input ends, which also happens if this program is killed. A loop
/// device would keep the setting of its cache for its next user. The unmounts are lazy because the
/// kernel closes the files of a killed server late. The input is the path of the loop device.
const CLEANER: &str = r#"
    device=$(cat)
    mountpoint --quiet mounted && umount --lazy mounted
    if [ -n "$device" ]; then
        echo 'write back' > "/sys/block/${device#/dev/}/queue/write_cache"
        losetup --detach "$device"
    fi
    umount --lazy shown
"#;
const BLOCK_BYTES: usize = 4096;
const PROBE_WRITERS: u32 = 8;
const PROBE_WRITES: u32 = 200;

/// The mounted disk. Dropping it removes it.
pub(super) struct SlowDisk {
    pub(super) mounted: PathBuf,
    /// The speed that the disk was measured to have, as a sentence.
    pub(super) speed: String,
    nbdkit: Server,
    cleaner: Child,
}

impl SlowDisk {
    /// Makes the disk, with its mount points below `home`.
    pub(super) fn make(home: &Path) -> Result<Self> {
        ensure!(setup::is_root()?, "the table slow-disk needs root: name others with --tables");
        setup::debian(&["e2fsprogs", "fuse3", "libnbd-bin", "nbdkit"])?;
        let (mounted, file) = (home.join("mounted"), home.join("shown/disk"));
        fresh(&mounted)?;
        fresh(&home.join("shown"))?;
        // Both have process groups of their own, so that Ctrl-C does not end them.
        // nbdkit ends with its parent, so a shell that can outlive this program starts it.
        let mut nbdkit =
            shell::command("sh", ["-c", r#"nbdkit "$@" & wait"#, "sh", "--run", NBDFUSE]);
        nbdkit.args(NBDKIT.split(' ')).current_dir(home);
        let nbdkit = Server::spawn(nbdkit.stdin(Stdio::null()).process_group(0))?;
        let mut cleaner = shell::command("sh", ["-c", CLEANER]);
        let cleaner = cleaner.current_dir(home).stdin(Stdio::piped()).process_group(0).spawn()?;
        let mut disk = Self { mounted, speed: String::new(), nbdkit, cleaner };
        stores::wait("nbdfuse shows the disk", || file.exists())?;

        // Without direct I/O the page cache of the file would absorb the writes.
        let mut losetup = shell::command("losetup", ["--find", "--show", "--direct-io=on"]);
        let device = shell::output(losetup.arg(&file))?;
        let device = device.trim();
        writeln!(disk.cleaner.stdin.as_ref().context("the cleaner has no input")?, "{device}")?;
        let name = device.strip_prefix("/dev/").context("losetup named no device")?;
        std::fs::write(format!("/sys/block/{name}/queue/write_cache"), "write through")?;
        disk.speed = format!(
            "On the slow disk a lone write takes {:.2} ms, and {PROBE_WRITERS} writers make {:.0} \
             writes a second.",
            1e3 / writes_a_second(device, 1)?,
            writes_a_second(device, PROBE_WRITERS)?
        );
        // A lazy initialization would write during the measurement.
        let options = "nodiscard,lazy_itable_init=0,lazy_journal_init=0";
        shell::output(&mut shell::command(
            "mkfs.ext4",
            ["-q", "-N", "8192", "-E", options, device],
        ))?;
        shell::output(shell::command("mount", [device]).arg(&disk.mounted))?;
        Ok(disk)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // Waiting closes the cleaner's input. nbdkit ends once the loop device is detached.
        let removed = self.cleaner.wait().map_err(anyhow::Error::from).and_then(|_| {
            stores::wait("nbdkit ends", || !self.nbdkit.is_running().unwrap_or(false))
        });
        if let Err(error) = removed {
            eprintln!("clean up {} by hand: {error:#}", self.mounted.display());
        }
    }
}

/// Measures durable writes of one block each. It overwrites the device.
fn writes_a_second(device: &str, writers: u32) -> Result<f64> {
    #[repr(align(4096))]
    struct Block([u8; BLOCK_BYTES]);

    let flags = libc::O_DIRECT | libc::O_DSYNC;
    let file = File::options().write(true).custom_flags(flags).open(device)?;
    let block = Block([0; BLOCK_BYTES]);
    // The blocks are far apart, so that the kernel cannot merge the writes.
    let write = |writer: u32| {
        (0..PROBE_WRITES).try_for_each(|_| file.write_all_at(&block.0, u64::from(writer) << 20))
    };
    let start = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..writers).map(|each| scope.spawn(move || write(each))).collect();
        for thread in threads {
            thread.join().map_err(|_| anyhow!("a writer panicked"))??;
        }
        Ok(f64::from(writers * PROBE_WRITES) / start.elapsed().as_secs_f64())
    })
}
