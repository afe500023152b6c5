//! What a crash leaves in a data directory: the next start must delete it, and set nothing aside.

use anyhow::{Result, ensure};
use pinion_harness::server::output;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

/// The tables of a stopped store that no manifest lists.
pub(crate) struct Leftovers {
    data_dir: PathBuf,
    /// A later table may get the same name, but has another time of modification.
    tables: Vec<(PathBuf, SystemTime)>,
}

impl Leftovers {
    pub(crate) fn find(program: &Path, data_dir: &Path) -> Result<Self> {
        let mut inspect = Command::new(program);
        inspect.args(["inspect", "--output=json"]).arg(data_dir).arg("tables");
        let mut listed = BTreeSet::new();
        for line in output(&mut inspect)?.lines() {
            let table: serde_json::Value = serde_json::from_str(line)?;
            listed.extend(table["file"].as_str().map(PathBuf::from));
        }
        let mut tables = Vec::new();
        for region in std::fs::read_dir(data_dir.join("regions")).into_iter().flatten() {
            for file in std::fs::read_dir(region?.path())? {
                let path = file?.path();
                let metadata = path.metadata()?;
                let is_table = path.extension().is_some_and(|end| end == "sst");
                // A step that the start repeats makes the same links again.
                if is_table && !listed.contains(&path) && metadata.nlink() == 1 {
                    tables.push((path, metadata.modified()?));
                }
            }
        }
        Ok(Self { data_dir: data_dir.to_owned(), tables })
    }

    /// To be called when the store has started. Returns how many tables the start has deleted.
    pub(crate) fn check_deleted(&self) -> Result<usize> {
        let set_aside = self.data_dir.join("set-aside");
        ensure!(!set_aside.exists(), "a crash has left files in {}", set_aside.display());
        for (path, modified) in &self.tables {
            let stays =
                path.metadata().and_then(|it| it.modified()).is_ok_and(|it| it == *modified);
            ensure!(!stays, "the start has not deleted {}", path.display());
        }
        Ok(self.tables.len())
    }
}
