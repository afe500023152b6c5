//! The folder `set-aside/`: files that a start could not explain. Only the operator removes them.
//!
//! Each start that sets files of a directory aside makes a new folder for them, such as
//! `region-7.1` for `regions/7`. The files are renamed, so that needs no space for their content.

use super::removal::{entries, move_directory};
use crate::Error;
use pinion_runtime::{compiled_once, fs};
use std::path::{Path, PathBuf};

const DIRECTORY: &str = "set-aside";

/// Files that may be the only copy of their keys, and belong to no region.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Unexplained {
    /// Where they are.
    pub directory: PathBuf,
    /// Their names. `None` stands for the whole directory.
    pub tables: Option<Vec<String>>,
}

impl Unexplained {
    /// Moves the files into a new folder. That is durable when this returns.
    #[compiled_once(?Send)]
    pub(super) async fn set_aside(&self, data_dir: &Path) -> Result<(), Error> {
        let Self { directory, tables } = self;
        let parent = directory.parent().unwrap_or(data_dir);
        let name = |path: &Path| path.file_name().unwrap_or_default().display().to_string();
        let stem = format!("{}-{}", name(parent).trim_end_matches('s'), name(directory));
        let all = SetAside::directory(data_dir);
        let mut number = 1;
        let unreadable = |source| Error::io(&all, source);
        while fs::exists(all.join(format!("{stem}.{number}"))).await.map_err(unreadable)? {
            number += 1;
        }
        let within = Path::new(DIRECTORY).join(format!("{stem}.{number}"));
        let folder = data_dir.join(&within);
        let (made, left, moves): (&Path, &Path, Vec<_>) = match tables {
            Some(names) => {
                let moves = names.iter().map(|name| (directory.join(name), folder.join(name)));
                (&within, directory, moves.collect())
            }
            None => (DIRECTORY.as_ref(), parent, vec![(directory.clone(), folder.clone())]),
        };
        let failed = |source| Error::io(&folder, source);
        fs::create_dir_durably(data_dir, made).await.map_err(failed)?;
        for (from, to) in moves {
            if from == *directory {
                move_directory(&from, &to).await?;
            } else {
                fs::rename(from, to).await.map_err(failed)?;
            }
        }
        for changed in [&data_dir.join(made), left] {
            fs::sync_dir(changed).await.map_err(failed)?;
        }
        log::error!(
            "{} had files that no log explains, perhaps because a log has lost its end. They may \
             be the only copy of their keys, and are now in {}",
            directory.display(),
            folder.display()
        );
        Ok(())
    }
}

/// How much a store has set aside.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetAside {
    /// The number of files.
    pub files: u64,
    /// The sum of their lengths. Some may be further names of tables that are in use.
    pub bytes: u64,
}

impl SetAside {
    /// Where the files are.
    pub fn directory(data_dir: &Path) -> PathBuf {
        data_dir.join(DIRECTORY)
    }

    /// Counts the files.
    ///
    /// # Errors
    /// When a folder cannot be read.
    #[compiled_once(?Send)]
    pub async fn count(data_dir: &Path) -> Result<Self, Error> {
        let (all, mut sum) = (Self::directory(data_dir), Self::default());
        for folder in entries(&all).await?.iter().filter(|entry| entry.is_dir) {
            for file in entries(&all.join(&folder.name)).await? {
                sum.files += 1;
                sum.bytes += file.len;
            }
        }
        Ok(sum)
    }
}
