//! Writes to a prepared segment, on a file system that needs free blocks even for those.
//!
//! btrfs, ZFS and thin volumes refuse an overwrite when they are full. Unlike a failed sync, that
//! leaves nothing in doubt. The blocks hold nothing that was acknowledged, every earlier write was
//! synchronous, and the next attempt writes all the same bytes again. So the group stays in flight
//! until it is durable, and the log refuses new writes meanwhile.

use super::Log;
use crate::error::is_no_space;
use pinion_runtime::fs::{Buffer, File};
use std::cell::Cell;
use std::io;
use std::time::Duration;

/// The pause between two attempts. A stop waits so long at most.
const PAUSE: Duration = Duration::from_millis(100);

/// The writes of a log that have found no space.
#[derive(Default)]
pub(super) struct Overwrites {
    /// How many wait now.
    waiting: Cell<usize>,
    is_closing: Cell<bool>,
    has_given_up: Cell<bool>,
    /// The log calls this once, when a write first finds no space.
    make_space: Cell<Option<Box<dyn FnOnce()>>>,
}

impl Log {
    /// Writes `len` bytes, which are whole blocks. `copy_into` provides them for each attempt.
    /// Waits for space until the log closes.
    pub(super) async fn overwrite(
        &self,
        file: &File,
        offset: u64,
        len: usize,
        copy_into: impl Fn(&mut [u8]),
    ) -> io::Result<()> {
        let (overwrites, mut waits) = (&self.0.overwrites, false);
        let written = loop {
            let mut buffer = Buffer::new(len);
            copy_into(&mut buffer);
            match file.write_at(buffer, offset).await {
                Ok(_) => break Ok(()),
                Err(error) if self.waits_after(&error, &mut waits) => {
                    pinion_runtime::sleep(PAUSE).await;
                }
                Err(error) => break Err(error),
            }
        };
        if waits {
            overwrites.waiting.update(|count| count - 1);
            if written.is_ok() {
                log::warn!("the log in {} has room again", self.0.directory.display());
            }
        }
        written
    }

    /// Whether a write is tried again after `error`. `waits` says whether it is counted already.
    #[cold]
    fn waits_after(&self, error: &io::Error, waits: &mut bool) -> bool {
        let overwrites = &self.0.overwrites;
        if !is_no_space(error) || self.failure().is_some() {
            return false;
        }
        if overwrites.is_closing.get() {
            overwrites.has_given_up.set(true);
            return false;
        }
        if let Some(make_space) = overwrites.make_space.take() {
            make_space();
        }
        if !std::mem::replace(waits, true) {
            overwrites.waiting.update(|count| count + 1);
            log::warn!("a write of the log in {} waits: {error}", self.0.directory.display());
        }
        true
    }

    /// Has `make_space` called once, when a write next finds no space. It must not block.
    pub fn when_full(&self, make_space: Box<dyn FnOnce()>) {
        self.0.overwrites.make_space.set(Some(make_space));
    }

    /// Whether a write waits for space.
    pub(crate) fn waits_for_space(&self) -> bool {
        self.0.overwrites.waiting.get() > 0
    }

    /// From now on, a write that finds no space fails the log.
    pub(crate) fn stop_waiting_for_space(&self) {
        self.0.overwrites.is_closing.set(true);
    }

    /// Whether the log has failed for that reason.
    pub(crate) fn has_given_up(&self) -> bool {
        self.0.overwrites.has_given_up.get()
    }
}
