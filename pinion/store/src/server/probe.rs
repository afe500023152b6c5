//! Tries at a start the file operations that a store needs only later.
//!
//! Each file system of the data directory is tried once, with the store's I/O backend. A full disk
//! ends the attempt and refuses nothing, because a store must start there.

use super::data_dir::PROBE_PREFIX;
use super::permissions;
use anyhow::{Result, bail};
use pinion_runtime::fs::{self, ALIGNMENT, Buffer, OpenOptions};
use pinion_types::small_map::SmallSet;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// What the file system of the tables can do.
#[derive(Clone, Copy)]
pub(super) struct Abilities {
    pub(super) has_links: bool,
}

/// The operation that has failed, and its error.
type Failure = (&'static str, io::Error);

/// Refuses a data directory in which the store could not work. The caller holds its lock.
pub(super) async fn try_directory(data_dir: &Path) -> Result<Abilities> {
    let (mut devices, mut abilities) = (SmallSet::new(), Abilities { has_links: true });
    let regions = pinion_engine::regions_directory(data_dir);
    for folder in permissions::check(data_dir)? {
        if !folder.metadata().is_ok_and(|metadata| devices.insert(metadata.dev())) {
            continue;
        }
        // Tables are linked between `regions/` and the folders beside it.
        let links_in = if folder == data_dir && regions.is_dir() { &regions } else { &folder };
        let mut probe = Probe::new(&folder, links_in);
        probe.clear().await;
        let tried = probe.run().await;
        probe.clear().await;
        if let Some((operation, error)) = tried.err().filter(|(_, error)| !is_out_of_space(error)) {
            let (shown, advice) = (folder.display(), permissions::advice(data_dir, &error));
            bail!("a store must be able to {operation} in {shown}, and cannot: {error}{advice}");
        }
        if folder == data_dir || folder == regions {
            abilities.has_links &= probe.has_links;
        }
    }
    if !abilities.has_links {
        log::warn!(
            "the file system of {} has no hard links, or regions/ is another mount, so splits, \
             merges or snapshots copy tables; that takes time and disk space",
            data_dir.display()
        );
    }
    Ok(abilities)
}

pub(super) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// One attempt in one folder.
struct Probe<'a> {
    folder: &'a Path,
    file: PathBuf,
    other: PathBuf,
    link: PathBuf,
    directory: PathBuf,
    has_links: bool,
}

impl<'a> Probe<'a> {
    fn new(folder: &'a Path, links_in: &Path) -> Self {
        let named = |name| folder.join(format!("{PROBE_PREFIX}{name}"));
        let (file, other, directory) = (named("file"), named("other"), named("directory"));
        let link = links_in.join(format!("{PROBE_PREFIX}link"));
        Self { folder, file, other, link, directory, has_links: true }
    }

    async fn run(&mut self) -> Result<(), Failure> {
        let failed = |operation| move |error| (operation, error);
        let create = OpenOptions::write().create().data_sync();
        let file = create.open(&self.file).await.map_err(failed("create a file"))?;
        match fs::hard_link(&self.file, &self.link).await {
            Err(error) if fs::is_link_refusal(&error) => self.has_links = false,
            linked => {
                linked.map_err(failed("link a file"))?;
                fs::remove_file(&self.link).await.map_err(failed("remove a file"))?;
            }
        }
        file.allocate(ALIGNMENT as u64).await.map_err(failed("extend a file"))?;
        let block = Buffer::zeroed(ALIGNMENT);
        file.write_at(block, 0).await.map_err(failed("write synchronously"))?;
        file.set_len(1).await.map_err(failed("truncate a file"))?;
        file.sync_data().await.map_err(failed("sync a file"))?;
        drop(create.open(&self.other).await.map_err(failed("create a file"))?);
        fs::rename(&self.file, &self.other).await.map_err(failed("rename a file over another"))?;
        fs::remove_file(&self.other).await.map_err(failed("remove a file"))?;
        fs::create_dir_all(&self.directory).await.map_err(failed("make a directory"))?;
        fs::remove_dir_all(&self.directory).await.map_err(failed("remove a directory"))?;
        fs::sync_dir(self.folder).await.map_err(failed("sync a directory"))
    }

    /// Removes what an attempt has left. Usually nothing is there; ignore the errors.
    async fn clear(&self) {
        drop(fs::remove_file(&self.file).await);
        drop(fs::remove_file(&self.other).await);
        drop(fs::remove_file(&self.link).await);
        drop(fs::remove_dir_all(&self.directory).await);
    }
}
