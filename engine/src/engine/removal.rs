//! Removing regions.
//!
//! A region's stream goes from the log, and its owner's tombstone into it, in one append. Then its
//! directory gets a name that no region has, so that one of the same id may be made at once; and
//! what is in it goes in the background, each table when nobody reads it any more. What a crash
//! leaves of it is in a directory without a record, or under that other name: a start removes both.

use super::Engine;
use super::region::OpenRegion;
use super::statistics::count;
use crate::Error;
use crate::log::{Durability, Record};
use crate::tree::Files;
use bytes::Bytes;
use pinion_runtime::{TaskQueue, compiled_once, fs, spawn_in};
use pinion_types::RegionId;
use std::io::ErrorKind::{CrossesDevices, NotFound};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// What follows the id in the name of a directory whose region is gone.
pub(super) const REMOVED: &str = ".removed";
/// How often it is looked whether the last reader of what is to be removed is gone.
const READERS_LOOK_EVERY: Duration = Duration::from_millis(20);

impl Engine {
    /// Removes a region: from here on nothing of it is in the log, and `tombstone`, what its owner
    /// wants to know of it ever after, is among the log's structure records. Waits until nothing
    /// flushes or compacts it. The caller has stopped appending to the region's stream; its tree
    /// can be read on, and what is written to it goes nowhere.
    ///
    /// A log of another core, where the region was before it came here, may not have heard that it
    /// left when the power goes: the tombstone should say the region's generation, and a start
    /// should not own a stream of the same or a lower one.
    ///
    /// # Errors
    /// When the region is not on this core, or the append fails. The region is then there as
    /// before.
    pub async fn remove_region(&self, id: RegionId, tombstone: Bytes) -> Result<(), Error> {
        let region = self.region(id).ok_or(Error::NoSuchRegion { region: id })?;
        let _held = self.hold(&region).await?;
        // Whoever looks for it meanwhile finds nothing, and so appends nothing behind its end.
        self.unregister(id);
        let records = [Record::Remove { stream: id }, Record::Structure { payload: &tombstone }];
        if let Err(error) = self.0.log.append(&records, Durability::Sync).await {
            self.register(region.clone());
            return Err(error);
        }
        count(&self.0.counters.regions_removed);
        self.0.log.reclaim();
        self.release_files(&region).await;
        Ok(())
    }

    /// Lets the files of a region that is no more go.
    async fn release_files(&self, region: &Rc<OpenRegion>) {
        let files = region.tree.retire().await;
        self.remove_incoming(region.id).await;
        match self.rename_removed(region.id).await {
            Ok(directory) => {
                files.move_to(directory.clone());
                for (_, older) in self.0.retired.borrow().iter().filter(|(id, _)| *id == region.id)
                {
                    if let Some(older) = older.upgrade() {
                        older.move_to(directory.clone());
                    }
                }
                self.clear_in_background(files, Some(directory));
            }
            Err(error) => {
                // The directory has no record: a start removes it, and so does who makes a region
                // of this id.
                files.give_up();
                log::warn!(
                    "region {} is removed, and its directory could not be: {error}",
                    region.id
                );
            }
        }
    }

    async fn rename_removed(&self, id: RegionId) -> Result<PathBuf, Error> {
        let directory = self.region_directory(id);
        let failed = |source| Error::io(&directory, source);
        let mut number = 0;
        loop {
            let removed = directory.with_file_name(format!("{id}{REMOVED}{number}"));
            if !fs::exists(&removed).await.map_err(failed)? {
                move_directory(&directory, &removed).await?;
                return Ok(removed);
            }
            number += 1;
        }
    }

    /// Removes what a retired tree leaves, each table when its last reader is gone, and then a
    /// directory, if one is given.
    pub(crate) fn clear_in_background(&self, files: Rc<Files>, directory: Option<PathBuf>) {
        let engine = self.clone();
        self.0.maintenance.begin_task();
        spawn_in(TaskQueue::Throughput, async move {
            if let Err(error) = engine.clear(&files, directory.as_deref()).await {
                log::warn!(
                    "{}: what was removed will go with the next start: {error}",
                    error_location(directory)
                );
            }
            engine.0.maintenance.end_task();
        });
    }

    async fn clear(&self, files: &Rc<Files>, directory: Option<&Path>) -> Result<(), Error> {
        // Tables and the tree share the files' list until the last of them is gone.
        while Rc::strong_count(files) > 1 || files.has_obsolete() {
            if self.0.closing.get() {
                return Ok(());
            }
            files.purge().await?;
            pinion_runtime::sleep(READERS_LOOK_EVERY).await;
        }
        match directory {
            Some(directory) => remove_directory(directory).await,
            None => Ok(()),
        }
    }
}

fn error_location(directory: Option<PathBuf>) -> String {
    directory.map_or_else(|| "a region".to_owned(), |directory| directory.display().to_string())
}

/// Renames a directory. overlayfs refuses that for a directory of a lower layer, so there its files
/// move one by one, and a crash may leave some under each name.
#[compiled_once(?Send)]
pub(super) async fn move_directory(from: &Path, to: &Path) -> Result<(), Error> {
    let failed = |source| Error::io(from, source);
    match fs::rename(from, to).await {
        Err(error) if error.kind() == CrossesDevices => {}
        renamed => return renamed.map_err(failed),
    }
    fs::create_dir_all(to).await.map_err(failed)?;
    for entry in entries(from).await? {
        let [old, new] = [from, to].map(|directory| directory.join(&entry.name));
        if entry.is_dir {
            move_directory(&old, &new).await?;
        } else {
            fs::rename(old, new).await.map_err(failed)?;
        }
    }
    fs::sync_dir(to).await.map_err(failed)?;
    fs::remove_dir_all(from).await.map_err(failed)
}

/// Removes a directory and the files in it, which nobody has open, the large ones a part at a time.
/// One that is not there is removed already.
#[compiled_once(?Send)]
pub(crate) async fn remove_directory(directory: &Path) -> Result<(), Error> {
    let failed = |source| Error::io(directory, source);
    let entries = match fs::read_dir(directory).await {
        Err(error) if error.kind() == NotFound => return Ok(()),
        entries => entries.map_err(failed)?,
    };
    for entry in entries.into_iter().filter(|entry| !entry.is_dir) {
        match fs::remove_large_file(directory.join(&entry.name)).await {
            Err(error) if error.kind() != NotFound => return Err(failed(error)),
            _ => {}
        }
    }
    fs::remove_dir_all(directory).await.map_err(failed)
}

/// The entries of a directory; none when it is not there.
#[compiled_once(?Send)]
pub(crate) async fn entries(directory: &Path) -> Result<Vec<fs::DirEntry>, Error> {
    match fs::read_dir(directory).await {
        Err(error) if error.kind() == NotFound => Ok(Vec::new()),
        read => read.map_err(|error| Error::io(directory, error)),
    }
}

/// The names of these entries.
pub(super) async fn names(directory: &Path) -> Result<Vec<String>, Error> {
    Ok(entries(directory).await?.into_iter().map(|entry| entry.name).collect())
}
