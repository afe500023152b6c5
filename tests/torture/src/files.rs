//! Which tables and archive files the stores have written, and whether they are sound in the end.

use anyhow::{Result, ensure};
use pinion_harness::server::output;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where a table and an archive file have the version of their format.
const VERSION_OFFSET: u64 = 8;
const LAST_LEVEL: u64 = 7;

/// The files that were seen so far, with their versions.
#[derive(Debug, Default)]
pub(crate) struct Files {
    tables: BTreeMap<PathBuf, u32>,
    archives: BTreeMap<PathBuf, u32>,
    last_level_tables: usize,
}

impl Files {
    /// Notes the files below a folder. A running store may remove them meanwhile.
    pub(crate) fn look(&mut self, folder: &Path) {
        for path in std::fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path()) {
            let seen = match path.extension().and_then(|it| it.to_str()) {
                Some("sst") => &mut self.tables,
                Some("arc") => &mut self.archives,
                _ => {
                    self.look(&path);
                    continue;
                }
            };
            if !seen.contains_key(&path) {
                seen.extend(version(&path).map(|version| (path, version)));
            }
        }
    }

    /// Looks below a folder, and counts the archive files that were ever seen there.
    pub(crate) fn archives_in(&mut self, folder: &Path) -> usize {
        self.look(folder);
        self.archives.keys().filter(|path| path.starts_with(folder)).count()
    }

    /// Checks every checksum of a stopped store, and counts the tables of its last level.
    pub(crate) fn inspect(&mut self, program: &Path, data_dir: &Path) -> Result<()> {
        self.look(data_dir);
        let inspect = |what| {
            output(Command::new(program).args(["inspect", "--output=json"]).arg(data_dir).arg(what))
        };
        inspect("verify")?;
        for line in inspect("tables")?.lines() {
            let table: serde_json::Value = serde_json::from_str(line)?;
            self.last_level_tables += usize::from(table["level"] == LAST_LEVEL);
        }
        Ok(())
    }

    /// Fails unless the campaign has reached each kind of file.
    pub(crate) fn check_reached(&self) -> Result<()> {
        ensure!(
            !self.archives.is_empty() && self.last_level_tables > 0,
            "the load has not reached both the archive and the last level: run more rounds"
        );
        Ok(())
    }

    pub(crate) fn report(&self) -> String {
        format!(
            "tables seen: {}; in the last level at the end: {}; archive files seen: {}",
            by_version(&self.tables),
            self.last_level_tables,
            by_version(&self.archives)
        )
    }
}

/// `None` for a file whose header is not written.
fn version(path: &Path) -> Option<u32> {
    let mut bytes = [0; 4];
    File::open(path).ok()?.read_exact_at(&mut bytes, VERSION_OFFSET).ok()?;
    Some(u32::from_le_bytes(bytes)).filter(|version| *version > 0)
}

fn by_version(files: &BTreeMap<PathBuf, u32>) -> String {
    let mut versions: Vec<_> = files.values().collect();
    versions.sort_unstable();
    let same = versions.chunk_by(|a, b| a == b);
    let counts: Vec<_> = same.map(|it| format!("{} of version {}", it.len(), it[0])).collect();
    if counts.is_empty() { "none".to_owned() } else { counts.join(", ") }
}
