//! Whether the log takes an append: its size, the space on the disk, and the log's failure.

use super::segments::Shortage;
use super::{Durability, Log, Record};
use crate::Error;
use std::task::Poll;

impl Log {
    /// Whether there is space for writes: a segment is ready, or much of the present one is left.
    /// Where there is none, tries to make some.
    ///
    /// # Errors
    /// Why there is none.
    pub fn check_space(&self) -> Result<(), Error> {
        self.0.segments.borrow().losses.check_writes()?;
        self.check_segments()
    }

    /// The same for the log's own writes, which go on while files are lost.
    pub(crate) fn check_segments(&self) -> Result<(), Error> {
        self.check_failure()?;
        if self.waits_for_space() {
            return Err(self.disk_full());
        }
        if self.0.segments.borrow().has_space() {
            return Ok(());
        }
        self.prepare_spare();
        Err(self.no_space())
    }

    /// Why a write waits, or the last attempt to make a segment ready has failed.
    pub(crate) fn shortage(&self) -> Option<Error> {
        if self.waits_for_space() {
            return Some(self.disk_full());
        }
        let is_short = self.0.segments.borrow().shortage.is_some();
        if is_short {
            // Without writes nobody else would find out that it is over.
            self.prepare_spare();
        }
        is_short.then(|| self.no_space())
    }

    /// Whether an append would be taken now: the log has space, or has failed and says so.
    pub fn takes_records(&self) -> bool {
        self.0.segments.borrow().has_any_space() || self.0.failure.borrow().is_some()
    }

    /// Why the log takes nothing more, if it does not.
    pub fn failure(&self) -> Option<String> {
        self.0.failure.borrow().clone()
    }

    /// Waits until the log takes nothing more, and returns why. Only one task may wait.
    pub async fn until_failed(&self) -> Error {
        std::future::poll_fn(|cx| match self.check_failure() {
            Err(error) => Poll::Ready(error),
            Ok(()) => {
                *self.0.waiting_for_failure.borrow_mut() = Some(cx.waker().clone());
                Poll::Pending
            }
        })
        .await
    }

    pub(super) fn check_failure(&self) -> Result<(), Error> {
        match &*self.0.failure.borrow() {
            Some(cause) => {
                Err(Error::LogFailed { directory: self.0.directory.clone(), cause: cause.clone() })
            }
            None => Ok(()),
        }
    }

    /// Bytes of the records of one append at most.
    pub fn append_bytes_max(&self) -> usize {
        usize::try_from(self.0.config.segment_bytes).unwrap_or(usize::MAX) / 2
    }

    pub(super) fn check_size(&self, records: &[Record<'_>]) -> Result<(), Error> {
        let bytes: usize = records.iter().map(Record::encoded_len).sum();
        let max = self.append_bytes_max();
        if bytes > max {
            return Err(Error::RecordTooLarge { len: bytes as u64, max: max as u64 });
        }
        Ok(())
    }

    pub(super) fn check_append(&self, durability: Durability) -> Result<(), Error> {
        self.check_failure()?;
        if durability == Durability::Sync && !self.0.segments.borrow().has_any_space() {
            self.prepare_spare();
            return Err(self.no_space());
        }
        Ok(())
    }

    /// Why there is no next segment.
    pub(super) fn no_space(&self) -> Error {
        match self.0.segments.borrow().shortage.clone() {
            Some(Shortage::Other(cause)) => {
                Error::LogWaits { directory: self.0.directory.clone(), cause }
            }
            _ => self.disk_full(),
        }
    }

    pub(crate) fn disk_full(&self) -> Error {
        Error::DiskFull {
            directory: self.0.directory.clone(),
            segment_size_bytes: self.0.config.segment_bytes,
        }
    }

    pub(super) fn fail(&self, error: &Error) {
        let cause = error.to_string();
        self.0.writer.borrow_mut().fail(&self.0.directory, &cause);
        self.0.failure.borrow_mut().get_or_insert(cause);
        self.announce_write_slot();
        if let Some(waiting) = self.0.waiting_for_failure.take() {
            waiting.wake();
        }
    }
}
