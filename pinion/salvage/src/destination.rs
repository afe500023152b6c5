//! The directory that gets the result.
//!
//! All work happens in a folder within it, in which neither a store nor a restore looks. The result
//! then moves up, and the entry that makes it count moves last.

use crate::source::{self, FOLDERS, Source};
use crate::{report, shown};
use anyhow::Context as _;
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_types::cold_sort::ColdSort as _;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const STAGING: &str = "unfinished-salvage";
/// The file without which no store starts in a directory.
const FORMAT_FILE: &str = "PINION";
const PRIVATE: u32 = 0o700;

/// The folder for the work. Dropping this removes it.
pub(crate) struct Staging {
    destination: PathBuf,
    /// Whether this command has made the destination.
    is_new: bool,
    /// Whether a part of the result has moved up. The folder then stays, to show that.
    is_half_moved: bool,
}

impl Staging {
    /// Takes a destination that is empty or does not exist. Its parent must exist.
    pub(crate) fn new(destination: &Path, source: &Source) -> anyhow::Result<Self> {
        let name = shown(destination);
        let refuse = |why: &str| Err(Failure::new(exit::USAGE, format!("{name} {why}")).into());
        let failed = || format!("cannot use the directory {name}");
        let is_new = !destination.try_exists().with_context(failed)?;
        let absolute = std::path::absolute(destination).with_context(failed)?;
        let existing = if is_new { absolute.parent().unwrap_or(&absolute) } else { &absolute };
        if is_within(&existing.canonicalize().with_context(failed)?, source) {
            return refuse("is within the directory that is salvaged, which must not change");
        }
        if is_new {
            DirBuilder::new().mode(PRIVATE).create(destination).with_context(failed)?;
        }
        let entries = source::list(destination).with_context(failed)?;
        if entries.iter().any(|(name, _)| name == STAGING) {
            return refuse("has a salvage that was interrupted or still runs: empty it first");
        }
        if entries.iter().any(|(name, _)| name != "lost+found") {
            return refuse("is not empty");
        }
        DirBuilder::new().mode(PRIVATE).create(destination.join(STAGING)).with_context(failed)?;
        Ok(Self { destination: destination.to_owned(), is_new, is_half_moved: false })
    }

    pub(crate) fn backup(&self) -> PathBuf {
        self.folder("backup")
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.folder("store")
    }

    pub(crate) fn report(&self) -> PathBuf {
        self.folder(report::FILE_NAME)
    }

    pub(crate) fn folder(&self, name: &str) -> PathBuf {
        self.destination.join(STAGING).join(name)
    }

    /// Moves the report and the content of `result` to the destination.
    pub(crate) fn publish(&mut self, result: &Path) -> anyhow::Result<()> {
        // On some volumes the user may not change that.
        drop(fs::set_permissions(&self.destination, Permissions::from_mode(PRIVATE)));
        let moved = self.move_up(result);
        self.is_half_moved = moved.is_err();
        moved.with_context(|| format!("cannot move the result to {}", shown(&self.destination)))
    }

    fn move_up(&self, result: &Path) -> io::Result<()> {
        let mut names: Vec<_> = source::list(result)?.into_iter().map(|(name, _)| name).collect();
        names.cold_sort_by_key(|name| name == FORMAT_FILE);
        fs::rename(self.report(), self.destination.join(report::FILE_NAME))?;
        for name in names {
            File::open(&self.destination)?.sync_all()?;
            fs::rename(result.join(&name), self.destination.join(&name))?;
        }
        File::open(&self.destination)?.sync_all()?;
        // The user may not be allowed to read the parent.
        let parent = File::open(self.destination.join("..")).ok().filter(|_| self.is_new);
        parent.map_or(Ok(()), |parent| parent.sync_all())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if self.is_half_moved {
            return;
        }
        // What cannot be removed keeps its name, which says that it is unfinished.
        drop(fs::remove_dir_all(self.destination.join(STAGING)));
        if self.is_new {
            // This fails if it has the result.
            drop(fs::remove_dir(&self.destination));
        }
    }
}

/// Whether a real path is in the source, even through a link or a second mount.
fn is_within(path: &Path, source: &Source) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    let folders = FOLDERS.iter().map(|name| source.path.join(name)).chain([source.path.clone()]);
    let folders: Vec<_> = folders.filter_map(|folder| identity(&folder)).collect();
    path.ancestors().filter_map(identity).any(|ancestor| folders.contains(&ancestor))
}
