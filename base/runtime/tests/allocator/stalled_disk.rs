//! A core that ends while a disk has one of its buffers. Stalling a disk takes root.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use futures_util::future::{Either, select};
use pinion_runtime::fs::{ALIGNMENT, Buffer, OpenOptions};
use pinion_runtime::{executor, sleep};
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The script takes each step when it gets a line. It also cleans up if the test is killed.
const SCRIPT: &str = "
    trap '' HUP INT PIPE TERM
    trap 'set +e; umount -l inner outer; rm -r \"$PWD\"' EXIT
    ext4() { truncate -s $1 $2; mkfs.ext4 -q $2; mkdir $3; mount -o loop,lazytime $2 $3; }
    read; ext4 32M image outer; ext4 16M outer/image inner; echo
    read; fsfreeze -f outer; set +e; echo
    read -t 30; fsfreeze -u outer";

/// An ext4 whose image lies on another one. Its writes stall while the outer one is frozen.
struct Disk {
    script: Child,
    file: PathBuf,
}

impl Disk {
    fn new() -> Self {
        let name = format!("stalled-{:x}", pinion_runtime::random_u64());
        let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::create_dir(&home).unwrap();
        let mut command = Command::new("bash");
        command.args(["-ec", SCRIPT]).current_dir(&home);
        let script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut disk = Self { script, file: home.join("inner/file") };
        disk.step();
        disk
    }

    fn step(&mut self) {
        self.script.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        self.script.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // This closes the script's input first.
        let _ = self.script.wait();
    }
}

/// Ends a core during a write, and asserts that the buffer is not freed while the disk stalls.
fn end_during_a_write(panics: bool) {
    let disk = std::rc::Rc::new(std::cell::RefCell::new(Disk::new()));
    let (stalling, path) = (disk.clone(), disk.borrow().file.clone());
    let core = async move {
        let file = OpenOptions::write().create().open(path).await.unwrap();
        let buffer = file.write_at(Buffer::zeroed(ALIGNMENT), 0).await.unwrap();
        file.sync_data().await.unwrap();
        stalling.borrow_mut().step();
        super::WATCHED.set(Some(buffer.as_ptr().addr()));
        let (write, pause) = (file.write_at(buffer, 0), sleep(Duration::from_millis(100)));
        if let Either::Right(_) = select(pin!(write), pin!(pause)).await {
            assert!(!panics, "on purpose");
        }
    };
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| executor::block_on(core)));
    assert_eq!(ended.is_err(), panics);
    assert!(super::WATCHED.get().is_some(), "the buffer was freed while the disk had it");
}

#[test]
#[ignore = "needs mounts and io_uring"]
fn a_stop_that_times_out_frees_no_buffer_of_the_disk() {
    end_during_a_write(false);
}

#[test]
#[ignore = "needs mounts and io_uring"]
fn a_panic_frees_no_buffer_of_the_disk() {
    end_during_a_write(true);
}
