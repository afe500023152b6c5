//! What the log and the manifests say after a start.
//!
//! A store's start has these steps, and its cores agree after each of the first two:
//! 1. [`Opening::read`] reads the core's log. If two logs hold a region, the higher generation
//!    counts.
//! 2. [`Opening::survey`] checks the regions that are this core's.
//! 3. [`Opening::begin`] makes the log ready for appends. No file is changed before this step, so
//!    an operator can repair a refused start by putting files back.
//! 4. [`Opening::finish`] opens the trees.

use super::check::{Checked, check_region};
use super::edits::{KIND_EDIT, KIND_META, KIND_STATE};
use super::maintenance::Maintenance;
use super::manifest_file::ManifestFile;
use super::statistics::{Counters, count};
use super::stops::{self, Stop};
use super::survey::{ReadEntry, RegionSurvey};
use super::{Engine, EngineOptions, Inner};
use crate::Error;
use crate::cache::BlockCache;
use crate::log::{AtGap, Durability, Log, PendingCleanup, Record, Recovered, RecoveredStream};
use crate::manifest::{ManifestEdit, TreeState};
use crate::patience::ShortageWaits;
use crate::tree::{CompactionFilter, Tree, TreeEnv};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::compiled_once;
use pinion_runtime::fs;
use pinion_types::{LogIndex, RegionId, Term};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

/// Regions that a start opens at the same time. Each opens several tables at a time.
const OPENING_MAX: usize = 4;

/// A region as a start, or a structural step, found or made it.
pub struct RecoveredRegion {
    /// The region's id.
    pub id: RegionId,
    /// How often it changed cores.
    pub generation: u64,
    /// Its tree.
    pub tree: Tree,
    /// The owner's description of it.
    pub meta: Bytes,
    /// Raft's hard state: term, vote (0 for none), commit index.
    pub hard_state: (Term, u64, LogIndex),
    /// The positions of its log at which entries are damaged: see [`Log::give_up_entry`].
    pub damaged: Vec<LogIndex>,
}

/// A core whose log is open and whose trees are not.
pub struct Opening {
    options: EngineOptions,
    filter: Option<Rc<dyn CompactionFilter>>,
    log: Log,
    recovered: Recovered,
    /// `None` once the log takes appends.
    unbegun: Option<PendingCleanup>,
    /// The regions that were surveyed.
    checked: BTreeMap<RegionId, Checked>,
}

impl Opening {
    /// Opens the core's log, or makes it.
    pub async fn open(options: EngineOptions) -> Result<Self, Error> {
        let mut opening = Self::read(options).await?;
        opening.begin().await?;
        Ok(opening)
    }

    /// Reads the core's log, and changes nothing.
    #[compiled_once(?Send)]
    pub async fn read(options: EngineOptions) -> Result<Self, Error> {
        let (log, recovered, unbegun) =
            crate::log::read(&options.log_directory(), options.log.clone(), AtGap::Skip).await?;
        log.set_bounds(options.replay_bytes_max, options.log_index_bytes_max() as u64);
        log.pause_reclaiming(true);
        let (unbegun, checked) = (Some(unbegun), BTreeMap::new());
        Ok(Self { options, filter: None, log, recovered, unbegun, checked })
    }

    /// Checks the regions that this core owns, and changes nothing. `has_unowned` says that a
    /// region's directory is in no log, so that a split may have to explain it.
    ///
    /// # Errors
    /// When a region cannot be opened.
    #[compiled_once(?Send)]
    pub async fn survey(
        &mut self,
        owns: &dyn Fn(RegionId) -> bool,
        read_entry: ReadEntry,
        has_unowned: bool,
    ) -> Result<Vec<RegionSurvey>, Error> {
        let Self { options, log, recovered, checked, .. } = self;
        let owned = recovered.streams.iter().filter(|(id, _)| owns(**id));
        let survey = async |(&id, stream)| {
            let directory = options.region_directory(id);
            let checked = check_region(&directory, id, stream, &log.checker()).await?;
            Ok((RegionSurvey::of(&directory, id, options.core, &checked).await?, checked))
        };
        let found: Vec<Result<_, Error>> =
            stream::iter(owned).map(survey).cold_buffered(OPENING_MAX).collect().await;
        let found = found.into_iter().collect::<Result<Vec<_>, _>>()?;
        // A split also links tables into the directory of a peer that has nothing yet.
        let may_have_split = has_unowned
            || found.iter().any(|(region, it)| region.has_unknown() && it.state.applied_index == 0);
        let mut regions = Vec::new();
        for (mut region, whole) in found {
            if may_have_split || region.has_unknown() {
                region.read_unflushed(log, &whole, read_entry).await?;
            }
            checked.insert(region.id, whole);
            regions.push(region);
        }
        Ok(regions)
    }

    /// Makes the log ready for appends, or makes it.
    #[compiled_once(?Send)]
    pub async fn begin(&mut self) -> Result<(), Error> {
        let Some(unbegun) = self.unbegun.take() else { return Ok(()) };
        let (data_dir, directory) = (&self.options.data_dir, self.options.log_directory());
        let within = directory.strip_prefix(data_dir).expect("a log is within the data directory");
        let made = fs::create_dir_durably(data_dir, within).await;
        made.map_err(|source| Error::io(&directory, source))?;
        unbegun.begin(&self.log).await
    }

    /// The core's settings.
    pub fn options(&self) -> &EngineOptions {
        &self.options
    }

    /// A file of the log with a gap that no start has got past yet.
    pub fn new_gap(&self) -> Option<PathBuf> {
        self.log.checker().new_gap()
    }

    /// Keeps a record of the store's own for ever. Durable when this returns.
    pub async fn write_structure(&self, payload: &[u8]) -> Result<(), Error> {
        self.log.append(&[Record::Structure { payload }], Durability::Sync).await
    }

    /// The same with a filter that drops in compaction what is not worth keeping.
    #[must_use]
    pub fn with_filter(self, filter: Rc<dyn CompactionFilter>) -> Self {
        Self { filter: Some(filter), ..self }
    }

    /// Lets the log keep entries for other stores: see [`Log::retain`].
    pub fn begin_retaining(&self) {
        self.log.begin_retaining();
    }

    /// The regions that the log holds, with their generations.
    pub fn streams(&self) -> Vec<(RegionId, u64)> {
        self.recovered.streams.iter().map(|(id, stream)| (*id, stream.generation)).collect()
    }

    /// The last durable group that was found in the log. It is 0 if the log has lost groups since
    /// the last start, so that the store counts as one that may have forgotten its promises.
    pub fn log_position(&self) -> u64 {
        if self.log.checker().new_gap().is_some() { 0 } else { self.log.durable_through() }
    }

    /// The structure records that the log holds, oldest first.
    pub fn structures(&self) -> &[Bytes] {
        &self.recovered.structures
    }

    /// Opens the trees of the regions that this core owns; forgets the others. A tree removes the
    /// tables that it does not know, so a store first sets aside those that it cannot explain.
    pub async fn finish(
        self,
        owns: impl Fn(RegionId) -> bool,
    ) -> Result<(Engine, Vec<RecoveredRegion>), Error> {
        let Self { options, filter, log, recovered, unbegun, mut checked } = self;
        assert!(unbegun.is_none(), "the log has begun");
        let cache = BlockCache::new(options.cache_bytes);
        let tree_env = TreeEnv {
            filter,
            removes_files: false,
            formats: log.formats().clone(),
            ..TreeEnv::new(options.tree.clone(), cache.clone())
        };
        let engine = Engine(Rc::new(Inner {
            options,
            log,
            cache,
            tree_env: Rc::new(tree_env),
            regions: RefCell::default(),
            needs: RefCell::default(),
            maintenance: Maintenance::default(),
            counters: Counters::default(),
            patience: ShortageWaits::default(),
            retired: RefCell::default(),
            snapshot_number: Cell::new(0),
            receiving: RefCell::default(),
            closing: Cell::new(false),
        }));
        let mut owned = Vec::new();
        for (id, stream) in recovered.streams {
            if owns(id) {
                owned.push((id, stream, checked.remove(&id)));
            } else {
                engine.0.log.remove_stream(id);
            }
        }
        engine.0.cache.set_starting(true);
        let opening = stream::iter(owned)
            .map(|(id, stream, checked)| engine.recover_region(id, stream, checked));
        // A region may write its manifest, so none is dropped when another one fails.
        let found: Vec<_> = opening.cold_buffered(OPENING_MAX).collect().await;
        let found = found.into_iter().collect::<Result<_, _>>()?;
        engine.0.cache.set_starting(false);
        engine.0.log.settle_gaps().await?;
        engine.remove_outdated_incoming().await?;
        engine.0.log.pause_reclaiming(false);
        engine.start_maintenance();
        Ok((engine, found))
    }
}

impl Engine {
    #[compiled_once(?Send)]
    pub(super) async fn recover_region(
        &self,
        id: RegionId,
        stream: RecoveredStream,
        surveyed: Option<Checked>,
    ) -> Result<RecoveredRegion, Error> {
        let directory = self.region_directory(id);
        let Checked { file, is_file_damaged, stop, state, meta, damaged, findings } = match surveyed
        {
            Some(surveyed) => surveyed,
            None => check_region(&directory, id, &stream, &self.0.log.checker()).await?,
        };
        for (path, what) in findings {
            log::error!("{}: {what}", path.display());
        }
        if file.generation == stream.generation {
            // The records that had them may be gone from the log, and others with lower sequences
            // be there: what comes now must not look like what the file has.
            self.0.log.skip_sequences(id, file.edits_through);
        }
        let failed = |source| Error::io(&directory, source);
        if !fs::exists(&directory).await.map_err(failed)? {
            // The log has the whole manifest. The tables that it names count as lost.
            log::error!("region {id}: its directory {} is missing", directory.display());
            let within = directory.strip_prefix(&self.0.options.data_dir);
            let within = within.expect("a region is within the data directory");
            fs::create_dir_durably(&self.0.options.data_dir, within).await.map_err(failed)?;
        }
        if stop.is_some_and(|stop| stop != Stop::Entries)
            && self.0.log.checker().new_gap().is_some()
        {
            stops::write_marker(&directory).await?;
        }
        if stop == Some(Stop::Manifest) {
            return self.open_without_manifest(id, &stream, meta, damaged).await;
        }
        let mut recovered =
            self.open_region(id, stream.generation, state, meta, stream.compacted).await?;
        recovered.damaged = damaged;
        let region = self.region(id).expect("the region was just opened");
        region.stop.set(stop);
        let (checker, (flushed, term)) = (self.0.log.checker(), recovered.tree.flushed());
        if checker.may_have_holes() && checker.lacks(id, self.0.log.first_index(id)) {
            self.compact_log(id, flushed, term, recovered.meta.clone());
        }
        // A start is the moment to shorten the next one: edits that pile up are checkpointed.
        if is_file_damaged || stream.edits.len() > self.0.options.edits_max {
            match region.manifest.checkpoint(|| region.tree.state()).await {
                Ok(()) => count(&self.0.counters.checkpoints),
                Err(error) if error.may_pass() => log::warn!("region {id}: {error}"),
                Err(error) => return Err(error),
            }
        }
        self.release(&region);
        Ok(recovered)
    }
}

/// A position through which a tree is flushed, as far as these edits in the log show.
pub(crate) fn flushed_by_edits<'a>(edits: impl Iterator<Item = &'a Bytes>) -> LogIndex {
    let flushed = edits.filter_map(|edit| match edit.split_first()? {
        (&KIND_EDIT, body) => Some(ManifestEdit::from_bytes(body).ok()?.applied_index),
        _ => None,
    });
    LogIndex(flushed.max().unwrap_or(0))
}

/// The state and the meta that the manifest file and the edits after it make.
pub(super) fn replay_edits(
    file: ManifestFile,
    stream: &RecoveredStream,
) -> Result<(TreeState, Bytes), Error> {
    let ManifestFile { generation, edits_through, mut meta, mut state } = file;
    let damaged = |what| Error::ManifestDamaged { what };
    // Sequences are those of one core's stream. A file of an earlier generation is older than all
    // of this one's.
    let through = if generation == stream.generation { edits_through } else { 0 };
    for (_, edit) in stream.edits.iter().filter(|(sequence, _)| *sequence > through) {
        let (&kind, body) = edit.split_first().ok_or(damaged("an edit record is empty"))?;
        match kind {
            KIND_EDIT => {
                state.apply(&ManifestEdit::from_bytes(body)?)?;
            }
            KIND_STATE => {
                let whole = TreeState::from_bytes(body)?;
                // The file may be newer than the record: it then holds all that the record says.
                if whole.edit >= state.edit {
                    state = whole;
                }
            }
            KIND_META => meta = Bytes::copy_from_slice(body),
            _ => return Err(damaged("an edit record is of an unknown kind")),
        }
    }
    Ok((state, meta))
}

#[cfg(test)]
mod tests {
    use super::super::edits::payload;
    use super::*;

    fn stream(generation: u64, edits: &[(u64, &'static [u8])]) -> RecoveredStream {
        let edits =
            edits.iter().map(|(sequence, meta)| (*sequence, payload(KIND_META, meta).into()));
        RecoveredStream { generation, edits: edits.collect(), ..RecoveredStream::default() }
    }

    #[test]
    fn a_record_that_outlived_a_later_one_does_not_take_its_place() {
        let meta = Bytes::from_static(b"after the split");
        let file =
            ManifestFile { generation: 1, edits_through: 20, meta, ..ManifestFile::default() };
        let meta_of = |stream| replay_edits(file.clone(), &stream).unwrap().1;
        // The file has both; the later one's segment was used again, and the older one was written
        // again before.
        assert_eq!(meta_of(stream(1, &[(10, b"before the split")])), "after the split");
        assert_eq!(
            meta_of(stream(1, &[(10, b"before the split"), (21, b"a later split")])),
            "a later split"
        );
        // Another core's stream counts from anew.
        assert_eq!(meta_of(stream(2, &[(3, b"on another core")])), "on another core");
    }
}
