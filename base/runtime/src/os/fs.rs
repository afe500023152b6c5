//! Work on names and directories. It blocks, so it runs on the core's helper thread, in the order
//! in which it was asked for.

use super::device;
use super::identity::check_anchor;
use crate::dispatch::dispatch;
use crate::fs::DirEntry;
use pinion_types::cold_sort::ColdSort as _;
use std::io;
use std::path::{Path, PathBuf};

/// A lock file that is held.
#[derive(Debug)]
pub(crate) struct DirLock {
    file: std::fs::File,
}

impl Drop for DirLock {
    /// Closing is not enough: a child that another thread forks has the lock until its `exec`.
    fn drop(&mut self) {
        drop(self.file.unlock());
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    dispatch! {
        real(backend) => backend::fs::blocking(work).await,
        simulated => unreachable!("the simulator has a file system of its own"),
    }
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn read_dir(path: PathBuf) -> io::Result<Vec<DirEntry>> {
    blocking(move || {
        let mut entries = Vec::new();
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name().into_string().map_err(|name| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("not a name of ours: {}", name.display()),
                )
            })?;
            let metadata = match entry.metadata() {
                // The file was removed after it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            entries.push(DirEntry { name, is_dir: metadata.is_dir(), len: metadata.len() });
        }
        entries.cold_sort();
        Ok(entries)
    })
    .await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn create_dir_all(path: PathBuf) -> io::Result<()> {
    check_anchor(&path).await?;
    blocking(move || std::fs::create_dir_all(path)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn rename(from: PathBuf, to: PathBuf) -> io::Result<()> {
    check_anchor(&to).await?;
    blocking(move || std::fs::rename(from, to)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn hard_link(from: PathBuf, to: PathBuf) -> io::Result<()> {
    check_anchor(&to).await?;
    blocking(move || std::fs::hard_link(from, to)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn avoid_copy_on_write(path: PathBuf) -> io::Result<bool> {
    blocking(move || super::btrfs::avoid_copy_on_write(&path)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn remove_file(path: PathBuf) -> io::Result<()> {
    check_anchor(&path).await?;
    blocking(move || std::fs::remove_file(path)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn has_other_names(path: PathBuf) -> io::Result<bool> {
    use std::os::unix::fs::MetadataExt;
    // An open makes NFS ask its server, where a look at the name may be answered from a cache.
    blocking(move || Ok(std::fs::File::open(path)?.metadata()?.nlink() > 1)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn remove_dir_all(path: PathBuf) -> io::Result<()> {
    check_anchor(&path).await?;
    blocking(move || std::fs::remove_dir_all(path)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn exists(path: PathBuf) -> io::Result<bool> {
    blocking(move || std::fs::exists(path)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn sync_dir(path: PathBuf) -> io::Result<()> {
    blocking(move || std::fs::File::open(path)?.sync_all()).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn available_bytes(path: &Path) -> io::Result<u64> {
    use std::os::unix::ffi::OsStrExt;
    let path = std::ffi::CString::new(path.as_os_str().as_bytes())?;
    blocking(move || {
        // SAFETY: the path ends in a zero byte and the result is valid through the call.
        unsafe {
            let mut stat: libc::statvfs = std::mem::zeroed();
            match libc::statvfs(path.as_ptr(), &raw mut stat) {
                // A file system without a size, such as ramfs, reports no blocks at all.
                0 if stat.f_blocks == 0 => Ok(super::memory::available_bytes()),
                0 => Ok(stat.f_bavail.saturating_mul(stat.f_frsize)),
                _ => match io::Error::last_os_error() {
                    error if error.kind() == io::ErrorKind::Unsupported => {
                        Ok(super::memory::available_bytes())
                    }
                    error => Err(error),
                },
            }
        }
    })
    .await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn is_in_memory(path: PathBuf) -> io::Result<bool> {
    blocking(move || device::is_in_memory(&path)).await
}

#[cfg_attr(glommio, crate::compiled_once(?Send))]
pub(crate) async fn lock(path: PathBuf) -> io::Result<DirLock> {
    check_anchor(&path).await?;
    blocking(move || {
        let file =
            std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(DirLock { file }),
            Err(std::fs::TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(std::fs::TryLockError::Error(error)) => Err(error),
        }
    })
    .await
}

/// Syncs a directory if its file system can; some SMB and FUSE mounts cannot. It blocks, and is not
/// for cores.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, Unsupported};
    match std::fs::File::open(path)?.sync_all() {
        Err(error) if matches!(error.kind(), InvalidInput | Unsupported) => Ok(()),
        synced => synced,
    }
}

/// Renames a file unless `to` exists, on a file system that has neither hard links nor
/// `RENAME_NOREPLACE`. It blocks, and is not for cores. Other callers wait for the lock on the
/// directory, as far as the file system has such locks.
pub fn rename_unless_taken(from: &Path, to: &Path) -> io::Result<()> {
    let parent = to.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = std::fs::File::open(parent.unwrap_or(Path::new(".")))?;
    drop(directory.lock());
    match std::fs::symlink_metadata(to) {
        Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => std::fs::rename(from, to),
        Err(error) => Err(error),
    }
}
