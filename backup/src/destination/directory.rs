//! A directory as a destination. A file is written under a temporary name, synced, and renamed.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the files are real, and have their own threads"
)]

use super::Destination;
use super::threads::{self, Blocking, read_range};
use crate::format::names::TEMPORARY_SUFFIX;
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

struct Directory(PathBuf);

pub(super) fn open(path: &Path) -> io::Result<Destination> {
    threads::start(Directory(path.to_owned()))
}

/// Makes a directory durably, unless it exists.
pub(super) fn create(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Ok(()) => File::open(path.join(".."))?.sync_all(),
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Err(_) if path.is_dir() => Ok(()),
        Err(_) => Err(ErrorKind::NotADirectory.into()),
    }
}

/// The names and metadata of a directory's entries. Links are not followed, so that nothing outside
/// of the destination is ever removed.
fn entries(path: &Path) -> io::Result<Vec<(String, fs::Metadata)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        match (entry.file_name().into_string(), entry.metadata()) {
            (Ok(name), Ok(metadata)) => entries.push((name, metadata)),
            (_, Err(error)) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(entries)
}

impl Blocking for Directory {
    const THREADS: usize = 4;

    fn locate(&self, path: &str) -> String {
        if path.is_empty() { self.0.clone() } else { self.0.join(path) }.display().to_string()
    }

    fn put(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.0.join(path);
        let folder = path.parent().unwrap_or(&self.0);
        create(folder)?;
        let mut file = tempfile::Builder::new().suffix(TEMPORARY_SUFFIX).tempfile_in(folder)?;
        file.as_file_mut().write_all(bytes)?;
        file.as_file().sync_all()?;
        file.persist_noclobber(&path)?;
        File::open(folder)?.sync_all()
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let path = self.0.join(path);
        if !fs::metadata(&path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        read_range(&File::open(path)?, range.unwrap_or(0..u64::MAX))
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let folders = entries(&self.0)?.into_iter().filter(|(_, metadata)| metadata.is_dir());
        Ok(folders.map(|(name, _)| name).collect())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<(String, u64)>> {
        let entries = match entries(&self.0.join(folder)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries?,
        };
        let files = entries.into_iter().filter(|(_, metadata)| metadata.is_file());
        Ok(files.map(|(name, metadata)| (name, metadata.len())).collect())
    }

    fn delete(&self, path: &str) -> io::Result<()> {
        let path = self.0.join(path);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // This fails while the folder has other files.
        drop(path.parent().map(fs::remove_dir));
        Ok(())
    }
}
