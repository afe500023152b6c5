//! The directory that is salvaged. Its files are opened only for reading.

use crate::shown;
use anyhow::{Context as _, bail, ensure};
use pinion_store::server::data_dir::is_secure_format;
use pinion_types::cold_sort::ColdSort as _;
use std::cell::Cell;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// What the system says of a part of a disk that cannot be read.
const UNREADABLE: [i32; 3] = [libc::EIO, libc::EBADMSG, libc::EUCLEAN];
/// Bytes that are tried at once where a longer read has failed.
const SECTOR_LEN: u64 = 4096;
/// The folders of a data directory whose own folders have tables or logs.
pub(crate) const FOLDERS: [&str; 6] =
    ["regions", "merges", "incoming", "snapshots", "set-aside", "cores"];

/// A data directory, in which no store can start while this lives.
pub(crate) struct Source {
    pub(crate) path: PathBuf,
    _lock: Option<File>,
}

impl Source {
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let name = shown(path);
        let entries = list(path).with_context(|| format!("cannot list {name}"))?;
        ensure!(
            entries.iter().any(|(entry, _)| FOLDERS.contains(&entry.as_str())),
            "{name} has no folder `regions` or `cores`: it is not a data directory of Pinion"
        );
        let lock = match File::open(path.join("LOCK")) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened.with_context(|| format!("cannot open {name}/LOCK"))?),
        };
        let is_locked = match lock.as_ref().map(File::try_lock_shared) {
            Some(Err(TryLockError::Error(error))) => bail!("cannot lock {name}/LOCK: {error}"),
            tried => tried.is_some_and(|tried| tried.is_err()),
        };
        ensure!(
            !is_locked && !is_removed_lock_open(path),
            "the data directory {name} is in use by another process: stop it before the salvage"
        );
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Whether the store had certificates; `None` if no file says so.
    pub(crate) fn is_secure(&self) -> Option<bool> {
        let has = |names: [&str; 2]| names.iter().any(|name| self.path.join(name).exists());
        if has(["SECURE", "certs"]) {
            return Some(true);
        }
        let format = fs::read(self.path.join("PINION")).unwrap_or_default();
        // These two stay when a store goes back to plain connections.
        is_secure_format(&format).or(has(["shut-out", "audit.log"]).then_some(true))
    }
}

/// Whether a process that this user can see holds a `LOCK` that was removed from the directory.
fn is_removed_lock_open(directory: &Path) -> bool {
    let Ok(lock) = directory.canonicalize().map(|it| it.join("LOCK (deleted)")) else {
        return false;
    };
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
    let mut files = entries("/proc".into()).flat_map(|process| entries(process.path().join("fd")));
    files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == lock))
}

/// The names in a folder in their order, with what they lead to.
pub(crate) fn list(folder: &Path) -> io::Result<Vec<(String, io::Result<fs::Metadata>)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        entries.push((entry.file_name().to_string_lossy().into_owned(), entry.path().metadata()));
    }
    entries.cold_sort_by(|left, right| left.0.cmp(&right.0));
    Ok(entries)
}

/// Whether an error says that the file is gone or damaged. Any other one the operator can fix.
pub(crate) fn is_loss(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) || is_unreadable(error)
}

fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|number| UNREADABLE.contains(&number))
}

thread_local! {
    /// The file that was read last. The next entry of a log is usually in it too.
    static LAST_FILE: Cell<Option<(PathBuf, File)>> = const { Cell::new(None) };
}

/// Reads a part of a file. It keeps only one open, so any number of tables can be read.
pub(crate) fn read_at(path: &Path, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let last = LAST_FILE.take().filter(|(last, _)| last == path);
    let read = match last.map_or_else(|| Ok((path.to_owned(), File::open(path)?)), Ok) {
        Ok((path, file)) => {
            let read = read_around_errors(&|to, at| file.read_exact_at(to, at), offset, len);
            LAST_FILE.set(Some((path, file)));
            read
        }
        Err(error) if is_unreadable(&error) => Ok(vec![0; len]),
        Err(error) => Err(error),
    };
    read.map_err(|error| io::Error::other(format!("cannot read {}: {error}", shown(path))))
}

/// Reads bytes, with zeros for the sectors that the disk cannot read.
fn read_around_errors(
    read: &dyn Fn(&mut [u8], u64) -> io::Result<()>,
    offset: u64,
    len: usize,
) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    match read(&mut bytes, offset) {
        Err(error) if is_unreadable(&error) => {}
        done => return done.map(|()| bytes),
    }
    let (mut rest, mut offset) = (bytes.as_mut_slice(), offset);
    while !rest.is_empty() {
        let to_border = usize::try_from(SECTOR_LEN - offset % SECTOR_LEN).unwrap_or(usize::MAX);
        let (sector, later) = rest.split_at_mut(to_border.min(rest.len()));
        match read(sector, offset) {
            Err(error) if is_unreadable(&error) => sector.fill(0),
            done => done?,
        }
        (offset, rest) = (offset + sector.len() as u64, later);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_file_stays_open() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| folder.path().join(name));
        fs::write(&first, "ab").unwrap();
        fs::write(&second, "cd").unwrap();
        assert_eq!(read_at(&first, 0, 1).unwrap(), b"a");
        fs::remove_file(&first).unwrap();
        assert_eq!(read_at(&first, 1, 1).unwrap(), b"b");
        assert_eq!(read_at(&second, 0, 1).unwrap(), b"c");
        assert!(read_at(&first, 0, 1).is_err());
    }

    #[test]
    fn an_unreadable_sector_costs_only_its_own_bytes() {
        let disk = |number| {
            move |to: &mut [u8], offset: u64| {
                to.fill(7);
                let meets_sector = offset < 8192 && offset + to.len() as u64 > 4096;
                if meets_sector { Err(io::Error::from_raw_os_error(number)) } else { Ok(()) }
            }
        };
        let read = read_around_errors(&disk(libc::EIO), 4000, 5000).unwrap();
        assert_eq!(read, [&[7; 96][..], &[0; 4096], &[7; 808]].concat());
        assert!(read_around_errors(&disk(libc::ESTALE), 4000, 5000).is_err());
    }
}
