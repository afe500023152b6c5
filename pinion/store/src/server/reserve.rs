//! The file `RESERVE`, which keeps disk space for starts on a full disk. Its content means nothing.

#![expect(clippy::disallowed_types, reason = "no core runs yet, or a thread of its own does it")]

use anyhow::{Context as _, Result};
use pinion_runtime::fs;
use pinion_shard::Shard;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const FILE: &str = "RESERVE";
/// Bytes of the reserve. Too small: fewer starts on a disk that another program has filled.
pub(super) const RESERVE_BYTES: u64 = 16 << 20;
/// Bytes that are written at a time where the file system cannot reserve space.
const NOISE_BYTES: usize = 1 << 20;

/// Gives half of the reserve back if the disk is full, and fills the reserve if it has space. Each
/// start needs a new segment of the log, if only a small one.
pub(super) async fn adjust(data_dir: &Path) -> Result<()> {
    let path = data_dir.join(FILE);
    let resized = fs::available_bytes(data_dir).await.and_then(|free| resize(&path, free));
    resized.with_context(|| format!("cannot resize {}", path.display()))
}

/// Gives half of a whole reserve back when a log cannot even overwrite its blocks. Deletions and
/// timestamps then go on for a while. The other half stays for starts.
#[derive(Clone)]
pub(super) struct Release {
    path: PathBuf,
    has_begun: Arc<AtomicBool>,
}

impl Release {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { path: data_dir.join(FILE), has_begun: Arc::default() }
    }

    pub(super) fn attach(self, shard: &Shard) {
        shard.engine().log().when_full(Box::new(move || {
            if !self.has_begun.swap(true, Ordering::Relaxed) {
                let thread = std::thread::Builder::new().name("reserve".to_owned());
                // Without a thread, the log waits for other space.
                drop(thread.spawn(move || self.run()));
            }
        }));
    }

    fn run(&self) {
        let Ok(file) = File::options().write(true).open(&self.path) else { return };
        if file.metadata().is_ok_and(|metadata| metadata.len() >= RESERVE_BYTES) {
            match halve(&file, RESERVE_BYTES) {
                Ok(()) => log::warn!("half of {} is released for the log", self.path.display()),
                Err(error) => log::warn!("cannot resize {}: {error}", self.path.display()),
            }
        }
    }
}

fn resize(path: &Path, available: u64) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    let bytes = file.metadata()?.len();
    if available < RESERVE_BYTES / 2 {
        halve(&file, bytes)
    } else if available >= 2 * RESERVE_BYTES && (bytes < RESERVE_BYTES || is_sparse(&file)?) {
        fill(&file)
    } else {
        Ok(())
    }
}

fn halve(file: &File, bytes: u64) -> io::Result<()> {
    // btrfs frees an extent only when no part of it is in use.
    let frees_parts = !fs::is_on_btrfs(file.as_fd());
    file.set_len(if frees_parts { bytes / 2 } else { 0 })?;
    // The file system gives the blocks away only when that is durable.
    file.sync_data()?;
    if !frees_parts && bytes / 2 > 0 {
        fallocate(file, FallocateFlags::empty(), 0, bytes / 2)?;
    }
    Ok(())
}

fn fill(file: &File) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), 0, RESERVE_BYTES) {
        Ok(()) if !is_sparse(file)? => return Ok(()),
        Err(error @ (Errno::NOSPC | Errno::DQUOT)) => return Err(error.into()),
        // ext3 and NFS 3 have no such call. ZFS accepts it and reserves nothing.
        _ => {}
    }
    let (mut noise, mut state) = (vec![0; NOISE_BYTES], pinion_runtime::random_u64() | 1);
    for offset in (0..RESERVE_BYTES).step_by(NOISE_BYTES) {
        // A file system that compresses would need no space for zeros. This is xorshift.
        for word in noise.as_chunks_mut::<8>().0 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            word.copy_from_slice(&state.to_le_bytes());
        }
        file.write_all_at(&noise, offset)?;
    }
    file.sync_data()
}

/// Whether the file takes less than half of its length on the disk.
fn is_sparse(file: &File) -> io::Result<bool> {
    let metadata = file.metadata()?;
    Ok(metadata.blocks() * 512 < metadata.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_reserve_is_filled_and_a_full_disk_gets_half_of_it() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("RESERVE");
        let file = File::create(&path).unwrap();
        file.set_len(RESERVE_BYTES).unwrap();
        resize(&path, u64::MAX).unwrap();
        assert!(!is_sparse(&file).unwrap());
        resize(&path, 0).unwrap();
        assert_eq!(file.metadata().unwrap().len(), RESERVE_BYTES / 2);
    }
}
