//! The identities of real files. See [`crate::fs::anchor`] for the anchors.

use super::fs::blocking;
use crate::fs::{FileId, Stat, anchor_is_gone};
use rustix::io::Errno;
use std::cell::RefCell;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::path::{Path, PathBuf};

thread_local! {
    static ANCHORS: RefCell<Vec<(PathBuf, FileId)>> = RefCell::default();
}

pub(crate) struct Anchor((PathBuf, FileId));

impl Anchor {
    pub(crate) fn new(directory: &Path, id: FileId) -> Self {
        ANCHORS.with_borrow_mut(|anchors| anchors.push((directory.to_owned(), id)));
        Self((directory.to_owned(), id))
    }
}

impl Drop for Anchor {
    fn drop(&mut self) {
        // The thread may be ending; ignore the error.
        let _ = ANCHORS.try_with(|anchors| anchors.borrow_mut().retain(|it| *it != self.0));
    }
}

/// Fails if `path` is beneath an anchor whose directory is gone.
#[crate::compiled_once(?Send)]
pub(crate) async fn check_anchor(path: &Path) -> io::Result<()> {
    let is_above =
        |(directory, _): &&(PathBuf, _)| path != directory && path.starts_with(directory);
    let anchor = ANCHORS.with_borrow(|anchors| anchors.iter().rfind(is_above).cloned());
    let Some((directory, id)) = anchor else { return Ok(()) };
    match stat_all(vec![directory.clone()]).await?[..] {
        [Some(stat)] if stat.id == id => Ok(()),
        _ => Err(anchor_is_gone(&directory)),
    }
}

#[crate::compiled_once(?Send)]
pub(crate) async fn stat_all(paths: Vec<PathBuf>) -> io::Result<Vec<Option<Stat>>> {
    let stat = |path: &PathBuf| match rustix::fs::stat(path) {
        Ok(stat) => Ok(Some(convert(&stat))),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::STALE) => Ok(None),
        Err(error) => Err(error.into()),
    };
    blocking(move || paths.iter().map(stat).collect()).await
}

/// The inode of an open file is in memory, but NFS and FUSE may ask their server.
pub(crate) fn stat_open(file: BorrowedFd<'_>) -> io::Result<Stat> {
    match rustix::fs::fstat(file) {
        Ok(stat) => Ok(convert(&stat)),
        // Another client of an NFS server has removed the file, and its content is gone.
        Err(Errno::STALE) => Ok(Stat::default()),
        Err(error) => Err(error.into()),
    }
}

fn convert(stat: &rustix::fs::Stat) -> Stat {
    let nanos = i64::try_from(stat.st_mtime_nsec).unwrap_or(0);
    Stat {
        id: FileId { device: stat.st_dev, inode: stat.st_ino },
        len: u64::try_from(stat.st_size).unwrap_or(0),
        modified: stat.st_mtime.wrapping_mul(1_000_000_000).wrapping_add(nanos),
        has_name: stat.st_nlink > 0,
    }
}

/// Lets the number of `file` name the open file `copy`. Reads in flight keep the old one.
#[crate::compiled_once(?Send)]
pub(crate) async fn switch(file: &dyn AsFd, copy: &dyn AsFd) -> io::Result<()> {
    let old = file.as_fd().try_clone_to_owned()?;
    let (from, to) = (copy.as_fd().as_raw_fd(), file.as_fd().as_raw_fd());
    // SAFETY: both descriptors are open, and `to` stays open for its owner.
    if unsafe { libc::dup3(from, to, libc::O_CLOEXEC) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // To close a removed file frees its blocks, which takes too long for the core's thread.
    let close = move || {
        drop(old);
        Ok(())
    };
    blocking(close).await
}
