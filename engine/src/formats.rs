//! The formats that a core may write, of those that earlier releases cannot read.
//!
//! A writer asks before each use, and falls back on the older format. The engine's owner allows a
//! format once all stores know it. Every format is always read.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A stored format that release 0.2.0 does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Tables in which a large value has a frame of its own.
    ValueFrames,
    /// Tables that are compressed with zstd.
    Zstd,
    /// Large transactional values in records of their own.
    ValueRecords,
    /// Files of the log's archive with a checksum for each entry.
    ArchiveChecksums,
}

/// Which formats a core may write. At first it may write none.
#[derive(Debug, Default)]
pub struct Formats {
    allowed: Cell<u8>,
    wanted: Cell<u8>,
    owner: RefCell<Option<Waker>>,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 4] =
        [Self::ValueFrames, Self::Zstd, Self::ValueRecords, Self::ArchiveChecksums];

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl Formats {
    /// Whether `format` may be written now. Ask only with data at hand that would use it: the
    /// question makes the cluster adopt the format, which closes the way back.
    pub fn request(&self, format: Format) -> bool {
        if !self.is_wanted(format) {
            self.wanted.update(|wanted| wanted | format.bit());
            self.owner.take().into_iter().for_each(Waker::wake);
        }
        self.is_allowed(format)
    }

    /// Whether `format` may be written now.
    pub fn is_allowed(&self, format: Format) -> bool {
        self.allowed.get() & format.bit() != 0
    }

    /// Whether a writer has requested `format`.
    pub fn is_wanted(&self, format: Format) -> bool {
        self.wanted.get() & format.bit() != 0
    }

    /// Waits until a writer requests a format for the first time. Only one task may wait.
    pub async fn next_request(&self) {
        let before = self.wanted.get();
        poll_fn(|context| {
            if self.wanted.get() != before {
                return Poll::Ready(());
            }
            self.owner.replace(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Lets writers use `format` from now on.
    pub fn allow(&self, format: Format) {
        self.allowed.update(|allowed| allowed | format.bit());
    }
}
