//! A directory as a destination. A file is written under a temporary name, synced, and renamed.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the files are real, and have their own threads"
)]

use super::Destination;
use super::threads::{self, Blocking, read_range};
use crate::BackupId;
use crate::format::changes::FOLDER;
use crate::format::names::{MANIFEST, TEMPORARY_SUFFIX, has_backup_name};
use bytes::Bytes;
use pinion_runtime::fs::{is_link_refusal, rename_unless_taken, sync_directory};
use pinion_types::cold_sort::ColdSort as _;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The search for backups in other folders goes so deep, and into so many folders at most.
const DEPTH_MAX: usize = 4;
const FOLDERS_MAX: usize = 1000;

struct Directory(PathBuf);

pub(super) fn open(path: &Path) -> io::Result<Destination> {
    threads::start(Directory(path.to_owned()))
}

/// Makes a directory durably, unless it exists.
pub(super) fn create(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Ok(()) => sync_directory(&path.join("..")),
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

impl Directory {
    /// Whether a link leads to a backup that is read anyway, as one named `latest` may.
    fn has_backup_at(&self, link: &Path) -> bool {
        let (Ok(target), Ok(own)) = (link.canonicalize(), self.0.canonicalize()) else {
            return false;
        };
        let name = target.strip_prefix(own).ok().and_then(Path::to_str);
        name.is_some_and(|name| name.parse::<BackupId>().is_ok())
    }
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
        match file.persist_noclobber(&path) {
            Err(refused) if is_link_refusal(&refused.error) => {
                rename_unless_taken(refused.file.path(), &path)?;
            }
            persisted => drop(persisted?),
        }
        sync_directory(folder)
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

    fn passed_over(&self) -> Vec<String> {
        let (mut found, mut folders) = (Vec::new(), VecDeque::from([(self.0.clone(), 0)]));
        for _ in 0..FOLDERS_MAX {
            let Some((folder, depth)) = folders.pop_front() else { break };
            for (name, metadata) in entries(&folder).unwrap_or_default() {
                let path = folder.join(&name);
                let is_backup = || has_backup_name(&name) || path.join(MANIFEST).exists();
                if metadata.is_symlink() {
                    if (is_backup() || folder.ends_with(FOLDER)) && !self.has_backup_at(&path) {
                        found.push(format!("{} is not read: it is a link", path.display()));
                    }
                } else if metadata.is_dir() && depth > 0 && has_backup_name(&name) {
                    found.push(format!("{} is not read: it is in another folder", path.display()));
                } else if metadata.is_dir() && depth < DEPTH_MAX {
                    folders.push_back((path, depth + 1));
                }
            }
        }
        found.cold_sort();
        found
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
