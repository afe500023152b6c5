//! Which file a name stands for, so that a store can notice that its files are gone.

use super::{File, Handle};
use crate::dispatch::dispatch;
use crate::os;
#[cfg(sim)]
use crate::sim::fs as simulated;
use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};

/// Tells a file from all others that exist at the same time. Some file systems keep it only while
/// the file, or a file beneath the directory, is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileId {
    /// The file system.
    pub device: u64,
    /// The file's number there.
    pub inode: u64,
}

/// The metadata of a file or directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stat {
    /// Which file it is.
    pub id: FileId,
    /// Its length in bytes.
    pub len: u64,
    /// Changes with its content, but perhaps not twice within a tick of the system's clock.
    pub modified: i64,
    /// Whether it has a name anywhere.
    pub has_name: bool,
}

/// Looks these names up, in one job of the helper thread. `None` stands for a missing one.
pub async fn stat_all(paths: Vec<PathBuf>) -> io::Result<Vec<Option<Stat>>> {
    dispatch! {
        real => os::identity::stat_all(paths).await,
        simulated(here) => simulated::stat_all(here, paths).await,
    }
}

/// See [`anchor`].
pub struct Anchor(#[expect(dead_code, reason = "held until it is dropped")] Box<dyn Any>);

/// Until the result is dropped, this core creates, renames and removes nothing beneath `directory`
/// unless that is still the directory `id`. Such calls fail with `NotFound`. So nothing is written
/// beneath the mount point of a volume that is gone, or into a copy that took its place.
pub fn anchor(directory: &Path, id: FileId) -> Anchor {
    dispatch! {
        real => Anchor(Box::new(os::identity::Anchor::new(directory, id))),
        simulated(here) => Anchor(Box::new(simulated::Anchor::new(here, directory, id))),
    }
}

/// The error of a call that an [`anchor`] refuses.
pub(crate) fn anchor_is_gone(directory: &Path) -> io::Error {
    let text = format!("the directory {} is missing, or is another one", directory.display());
    io::Error::new(io::ErrorKind::NotFound, text)
}

impl File {
    /// Describes the open file, whatever has become of its name.
    pub fn stat(&self) -> io::Result<Stat> {
        dispatch! { Handle, &self.0;
            real(file) => os::identity::stat_open(std::os::fd::AsFd::as_fd(file)),
            simulated(file) => file.stat(),
        }
    }

    /// Makes this file and all its clones stand for `copy`, and closes the old file. The copy must
    /// have the same content and options, and no write may be under way.
    pub async fn switch_to(&self, copy: Self) -> io::Result<()> {
        dispatch! { Handle, &self.0;
            real(file) => {
                let copy = same_kind(file, copy.0);
                os::identity::switch(file, &copy).await
            },
            simulated(file) => {
                file.switch_to(copy.0.into()).await;
                Ok(())
            },
        }
    }
}

fn same_kind<T: From<Handle>>(_: &T, handle: Handle) -> T {
    handle.into()
}
