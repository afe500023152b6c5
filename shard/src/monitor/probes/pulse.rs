//! Tries the disk of an idle store, so that a hang is known before the store is needed.
//!
//! The file `pulse` is one block: the magic `PINIPULS`, the version 1 as 4 bytes, and zeros. It is
//! overwritten in place, and never read.

use super::own::HANGS_AFTER;
use crate::core::Core;
use pinion_runtime::fs::{ALIGNMENT, Buffer, OpenOptions};
use pinion_runtime::{Instant, now, pause};
use std::cell::{Cell, RefCell};
use std::io;
use std::path::Path;
use std::time::Duration;

const HEADER: &[u8; 12] = b"PINIPULS\x01\0\0\0";
/// How often the store looks whether it has written anything.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The errors `EIO` and `EROFS`. Other ones are shortages, which the engine reports.
const DISK_ERRORS: [i32; 2] = [5, 30];

#[derive(Default)]
pub(super) struct Pulse {
    /// When the write began that is under way.
    begun: Cell<Option<Instant>>,
    error: RefCell<Option<String>>,
}

impl Pulse {
    /// Writes the file whenever `written` has not grown since the last look. No other store counts
    /// on a store that is alone, so that one leaves its disk idle.
    pub(super) async fn run(&self, core: &Core, written: impl Fn() -> u64) {
        let (path, mut before) = (core.engine().options().data_dir.join("pulse"), None);
        loop {
            pause(LOOK_EVERY).await;
            if core.shutdown().is_ending() {
                return;
            }
            let is_idle = before.replace(written()) == Some(written());
            let mut error = None;
            if is_idle && !core.transport().stores().others().is_empty() {
                self.begun.set(Some(now()));
                error = write(&path).await.err();
                self.begun.set(None);
            }
            let is_of_disk = |it: &io::Error| DISK_ERRORS.map(Some).contains(&it.raw_os_error());
            self.error.replace(error.filter(is_of_disk).map(|error| error.to_string()));
        }
    }

    pub(super) fn hangs(&self) -> bool {
        self.begun.get().is_some_and(|begun| begun.elapsed() >= HANGS_AFTER)
    }

    /// Why the last write has failed.
    pub(super) fn error(&self) -> Option<String> {
        self.error.borrow().clone()
    }
}

async fn write(path: &Path) -> io::Result<()> {
    let file = OpenOptions::write().create().data_sync().open(path).await?;
    let mut block = Buffer::zeroed(ALIGNMENT);
    block[..HEADER.len()].copy_from_slice(HEADER);
    file.write_at(block, 0).await.map(drop)
}
