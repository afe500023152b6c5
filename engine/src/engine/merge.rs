//! Merging a region's tree into that of its left neighbour, the *target*, in two steps.
//!
//! 1. *Staging* gives the source's tables second names in a directory under `merges/`, beside a
//!    manifest file. The source may then change cores or be removed.
//! 2. The *merge* links these tables into the target's directory, and commits the target's new
//!    state in one append.
//!
//! No table is changed. Each is bounded to the range that its region had, and no bound is ever
//! widened: two regions that were split share files, and each has deleted keys that the other's
//! file still holds. The two sets of tables have no key in common, so they keep their levels.

use super::edits::{KIND_META, KIND_STATE, payload};
use super::manifest_file::ManifestFile;
use super::region::OpenRegion;
use super::{Engine, NewTree, removal};
use crate::Error;
use crate::linker::{Linker, file_bytes};
use crate::log::{Durability, Record};
use crate::manifest::{TableRef, TreeState};
use crate::tree::TableHandle;
use pinion_runtime::fs;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{Epoch, LogIndex, RegionId, Term};
use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};
use std::rc::Rc;

const DIRECTORY: &str = "merges";

/// Names the tables that wait for a merge. A target merges at most once in an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StagedMerge {
    /// The region that is to get the tables.
    pub target: RegionId,
    /// Its epoch before the merge.
    pub epoch: Epoch,
}

impl StagedMerge {
    /// All that a store has, whole or not.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub async fn list(data_dir: &Path) -> Result<Vec<Self>, Error> {
        let names = removal::names(&data_dir.join(DIRECTORY)).await?;
        Ok(names.iter().filter_map(|name| Self::parse(name)).collect())
    }

    /// Removes the staged tables, if there are any.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub async fn remove(self, data_dir: &Path) -> Result<(), Error> {
        removal::remove_directory(&data_dir.join(self.path())).await
    }

    pub(super) fn path(self) -> PathBuf {
        let Epoch { version, conf_ver } = self.epoch;
        Path::new(DIRECTORY).join(format!("{}-{version}-{conf_ver}", self.target))
    }

    fn parse(name: &str) -> Option<Self> {
        let numbers: Option<Vec<u64>> = name.split('-').map(|part| part.parse().ok()).collect();
        let [target, version, conf_ver] = numbers?.try_into().ok()?;
        Some(Self { target: RegionId(target), epoch: Epoch { conf_ver, version } })
    }
}

impl Engine {
    /// Stages the tables of a region that is flushed and gets no more writes. They are durable when
    /// this returns. Tables that are staged already stay: the merge may be committed by now.
    ///
    /// # Errors
    /// When the region is not on this core, or is damaged; when a file cannot be made.
    pub async fn stage_merge(&self, source: RegionId, staged: StagedMerge) -> Result<(), Error> {
        let region = self.region(source).ok_or(Error::NoSuchRegion { region: source })?;
        let _held = self.hold_for_split(&region).await?;
        let data_dir = &self.0.options.data_dir;
        let directory = data_dir.join(staged.path());
        let failed = |source| Error::io(&directory, source);
        if ManifestFile::read(&directory).await?.is_some() {
            return fs::sync_dir(&directory).await.map_err(failed);
        }
        if region.tree.look_for_damage() {
            let what = "tables of the region are damaged, and it cannot be merged";
            return Err(Error::corrupt(&self.region_directory(source), 0, what));
        }
        staged.remove(data_dir).await?;
        // Both steps copy the tables.
        self.check_space_for_copies("a merge", 2 * file_bytes(&region.tree.state().tables))?;
        fs::create_dir_durably(data_dir, staged.path()).await.map_err(failed)?;
        let state = region.tree.checkpoint(&directory).await?;
        let meta = region.manifest.meta();
        ManifestFile { meta, state, ..ManifestFile::default() }.write(&directory).await
    }

    /// Gives the target the staged tables, as its entry at `position` says. `merged` is the region
    /// after that, and `border` the first key of the source. `widened` runs when the tree has the
    /// new keys, before a snapshot can be made of it.
    ///
    /// # Errors
    /// When the target is not on this core, the staged manifest is missing or damaged, or a link or
    /// the append fails. The region is then as it was.
    pub async fn merge<T>(
        &self,
        staged: StagedMerge,
        position: (LogIndex, Term),
        border: &[u8],
        merged: NewTree,
        widened: impl AsyncFnOnce() -> T,
    ) -> Result<T, Error> {
        let stream = staged.target;
        let region = self.region(stream).ok_or(Error::NoSuchRegion { region: stream })?;
        let _held = self.hold_for_split(&region).await?;
        let directory = self.0.options.data_dir.join(staged.path());
        let missing = || Error::corrupt(&directory, 0, "the tables of a merged region are missing");
        let source = ManifestFile::read(&directory).await?.ok_or_else(missing)?.state;
        self.flush_now(&region).await?;
        region.tree.give_compaction_up().await;
        let mut state = region.tree.state().bounded(&merged.start, border);
        let source = source.bounded(border, &merged.end);
        let files: Vec<u64> =
            source.tables.iter().map(|_| region.tree.0.files.allocate()).collect();
        let committing = async {
            let added = self.link_staged(&region, &directory, &source, &files).await?;
            state.tables.extend(added.iter().map(|table| table.reference.clone()));
            state.tables.cold_sort_by_key(|table| (table.level, table.file));
            state.edit += 1;
            state.last_sequence = state.last_sequence.max(source.last_sequence);
            state.next_file = region.tree.next_file();
            (state.applied_index, state.applied_term) = (position.0.0, position.1.0);
            let edits = [payload(KIND_STATE, &state.to_bytes()), payload(KIND_META, &merged.meta)];
            let records = edits.each_ref().map(|payload| Record::Edit { stream, payload });
            let append = self.0.log.append(&records, Durability::Sync);
            let sequence = self.0.log.last_sequence(stream);
            append.await.map(|()| (added, sequence))
        };
        let (added, sequence) = committing.await.inspect_err(|error| {
            // A log that has failed may have the record, and then the tables are the region's.
            if !matches!(error, Error::LogFailed { .. }) {
                region.tree.give_back_files(&files);
            }
        })?;
        region.manifest.set_meta(merged.meta);
        region.tree.install_with(state, &added).await?;
        region.manifest.installed(sequence);
        Ok(widened().await)
    }

    /// Links the tables of `source` into a region's directory as `files`, and opens them.
    async fn link_staged(
        &self,
        region: &OpenRegion,
        from: &Path,
        source: &TreeState,
        files: &[u64],
    ) -> Result<Vec<Rc<TableHandle>>, Error> {
        let (to, own) = (self.region_directory(region.id), &region.tree.0.files);
        let (mut handles, mut linker) = (Vec::new(), Linker::new(&source.tables));
        for (table, &file) in source.tables.iter().zip(files) {
            match linker.link(table, &from.join(table.file_name()), &own.path(file)).await {
                // It opens as a lost table.
                Err(error) if error.kind() == NotFound => {}
                done => done.map_err(|error| Error::io(&own.path(file), error))?,
            }
            let table = TableRef { file, ..table.clone() };
            handles.push(TableHandle::open(table, &to, &self.0.cache, own).await?);
        }
        own.sync().await?;
        Ok(handles)
    }
}
