//! All tables of the source. Each is checked once, however many names or copies it has.

use crate::ranges::{Keys, common, in_family};
use crate::report::Report;
use crate::shown;
use crate::source::{self, FOLDERS, Source};
use anyhow::bail;
use pinion_engine::salvage::Remains;
use pinion_engine::table::TableMeta;
use pinion_types::RegionId;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::hash::{DefaultHasher, Hasher as _};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// What a folder's tables were for. A table in several folders counts as of the greatest kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// An outgoing snapshot, or a region that was removed.
    Past,
    /// The tree of a region.
    Region(RegionId),
    /// An incoming snapshot, or a merge.
    Coming,
    /// A start has set them aside.
    SetAside,
}

pub(crate) struct Folder {
    pub(crate) purpose: Purpose,
    /// The index of each file among all tables, by the file's number.
    pub(crate) files: BTreeMap<u64, usize>,
}

/// The properties that tell a table from any other of its store.
type Identity = (Vec<u8>, Vec<u8>, [u64; 5]);

/// A file's device, inode number and length, and a hash of its last bytes.
type Inode = [u64; 4];

/// Bytes at the end of a table that tell it from another one with the same inode number.
const TAIL_BYTES: u64 = 4096;

#[derive(Default)]
pub(crate) struct Tables {
    pub(crate) all: Vec<Rc<Remains>>,
    pub(crate) folders: Vec<Folder>,
    by_inode: BTreeMap<Inode, usize>,
    /// Those without damage.
    sound: BTreeMap<Identity, usize>,
}

impl Tables {
    pub(crate) fn survey(source: &Source, report: &mut Report) -> anyhow::Result<Self> {
        let mut tables = Self::default();
        for parent in FOLDERS.into_iter().filter(|name| *name != "cores") {
            for (name, _) in entries(&source.path.join(parent), report)? {
                let purpose = match parent {
                    "regions" => {
                        name.parse().map_or(Purpose::Past, |id| Purpose::Region(RegionId(id)))
                    }
                    "snapshots" => Purpose::Past,
                    "set-aside" => Purpose::SetAside,
                    _ => Purpose::Coming,
                };
                tables.add_folder(&source.path.join(parent).join(name), purpose, report)?;
            }
        }
        Ok(tables)
    }

    fn add_folder(
        &mut self,
        path: &Path,
        purpose: Purpose,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let mut files = BTreeMap::new();
        for (name, file) in entries(path, report)? {
            let stem = name.strip_suffix(".sst").or_else(|| name.strip_suffix(".part"));
            if let Some(number) = stem.and_then(|stem| stem.parse().ok()).filter(|_| file.is_file())
            {
                files.insert(number, self.add(path.join(name), &file)?);
            }
        }
        self.folders.push(Folder { purpose, files });
        Ok(())
    }

    fn add(&mut self, path: PathBuf, file: &Metadata) -> anyhow::Result<usize> {
        // Some file systems make their inode numbers up, so these count only for linked files
        // that end alike.
        let tail_bytes = file.len().min(TAIL_BYTES);
        let tail = source::read_at(&path, file.len() - tail_bytes, usize::try_from(tail_bytes)?)?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&tail);
        let inode = [file.dev(), file.ino(), file.len(), hasher.finish()];
        if let Some(index) = self.by_inode.get(&inode).filter(|_| file.nlink() > 1) {
            return Ok(*index);
        }
        let (table, mut index) =
            (Remains::survey(path, file.len(), source::read_at)?, self.all.len());
        if table.gaps.is_empty() && table.lost_values.is_empty() && table.tombstones.is_some() {
            index = *self.sound.entry(identity(&table.meta)).or_insert(index);
        }
        if index == self.all.len() {
            self.all.push(Rc::new(table));
        }
        self.by_inode.insert(inode, index);
        Ok(index)
    }

    /// A table with these properties and without damage, in any folder.
    pub(crate) fn sound(&self, meta: &TableMeta) -> Option<usize> {
        self.sound.get(&identity(meta)).copied()
    }

    /// The table at an index, or else a sound copy of it.
    pub(crate) fn best(&self, index: usize) -> usize {
        self.sound(&self.all[index].meta).unwrap_or(index)
    }
}

fn identity(meta: &TableMeta) -> Identity {
    let TableMeta { file_len, entries, raw_value_bytes, .. } = *meta;
    let numbers =
        [file_len, entries, raw_value_bytes, meta.smallest_sequence, meta.largest_sequence];
    (meta.smallest.clone(), meta.largest.clone(), numbers)
}

/// The tree keys from a table's first to its last.
pub(crate) fn span(meta: &TableMeta) -> Keys {
    let Some(&family) = meta.smallest.first() else { return Keys::default() };
    let keys = meta.smallest.clone()..[&meta.largest[..], &[0]].concat();
    common(&keys, &in_family(family, &[], &[]))
}

/// The entries of a folder that can be read. A folder that does not exist has none.
pub(crate) fn entries(
    folder: &Path,
    report: &mut Report,
) -> anyhow::Result<Vec<(String, Metadata)>> {
    let mut failed = |path: &Path, error: &io::Error| {
        if !source::is_loss(error) {
            bail!("cannot read {}: {error}", shown(path));
        }
        match error.kind() {
            io::ErrorKind::NotFound if !path.is_symlink() => Ok(()),
            io::ErrorKind::NotADirectory => Ok(()),
            _ => report.lost_file(path, error),
        }
    };
    let mut readable = Vec::new();
    for (name, entry) in
        source::list(folder).or_else(|it| failed(folder, &it).map(|()| Vec::new()))?
    {
        match entry {
            Ok(entry) => readable.push((name, entry)),
            Err(error) => failed(&folder.join(name), &error)?,
        }
    }
    Ok(readable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_files_with_one_inode_number_are_both_read() {
        let home = tempfile::tempdir().unwrap();
        let [first, link, second] = ["first", "link", "second"].map(|it| home.path().join(it));
        std::fs::write(&first, [1; 100]).unwrap();
        std::fs::hard_link(&first, &link).unwrap();
        std::fs::write(&second, [2; 100]).unwrap();
        let metadata = first.metadata().unwrap();
        let mut tables = Tables::default();
        let indexes = [first, link, second].map(|path| tables.add(path, &metadata).unwrap());
        assert_eq!(indexes, [0, 0, 1]);
    }
}
