//! Finds the damage of a region, and decides whether a start may go on (decision 0069).
//!
//! A start and [`examine`](super::examine()) both ask here, so they agree. No file is changed.

use super::edits::{KIND_META, KIND_STATE};
use super::manifest_file::{FILE_NAME, ManifestFile};
use super::open::replay_edits;
use super::options::{cores_directory, regions_directory};
use super::removal::names;
use crate::Error;
use crate::log::{Checker, RecoveredStream, is_new_gap};
use crate::manifest::{TreeState, table_file_number};
use bytes::Bytes;
use pinion_runtime::compiled_once;
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::{LogIndex, RegionId};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A region that can be opened.
pub(super) struct Checked {
    pub(super) file: ManifestFile,
    /// Whether a byte of that file was corrected.
    pub(super) is_mended: bool,
    pub(super) state: TreeState,
    pub(super) meta: Bytes,
    pub(super) damaged: Vec<LogIndex>,
    /// The damage for the operator: each file, and what is wrong with it.
    pub(super) findings: Vec<(PathBuf, String)>,
}

/// Reads the manifest of the region in `directory`, and checks the log against it.
#[compiled_once(?Send)]
pub(super) async fn check_region(
    directory: &Path,
    region: RegionId,
    stream: &RecoveredStream,
    log: &Checker<'_>,
) -> Result<Checked, Error> {
    let (path, gap) = (directory.join(FILE_NAME), log.new_gap());
    let refusal = |file: &Path, cause| Error::RegionDamaged { file: file.into(), region, cause };
    let (file, mended) = match ManifestFile::read_mended(directory).await {
        Err(Error::ChecksumMismatch { .. }) => Err(refusal(&path, "its checksum is wrong".into())),
        Err(Error::Corrupt { what, .. }) => Err(refusal(&path, what.into())),
        Err(error @ Error::UnknownVersion { .. }) => Err(refusal(&path, error.to_string())),
        read => read,
    }?;
    let refuse = |cause: &str| Err(refusal(gap.as_ref().unwrap_or(&path), cause.into()));
    let has_file = file.as_ref().is_some_and(|file| file.generation == stream.generation);
    let has_edit = |kind| stream.edits.iter().any(|(_, edit)| edit.first() == Some(&kind));
    if file.is_none() && !(has_edit(KIND_STATE) && has_edit(KIND_META)) {
        return refuse("nothing says which tables and keys it has");
    }
    if gap.is_some() && !log.has_records(region) {
        return refuse("its state of Raft is lost");
    }
    let file = file.unwrap_or_default();
    let (state, meta) = match replay_edits(file.clone(), stream) {
        Err(Error::ManifestEditMissing { .. }) => return refuse("a change of its tables is lost"),
        replayed => replayed?,
    };
    let flushed = state.applied().0;
    let damaged = log.damaged_entries(region, state.applied()).await?;
    // Tables that the manifest does not know then show that the gap held an edit.
    let lacks_entries =
        damaged.indexes().any(|index| index > flushed) || log.lacks(region, flushed.next());
    if gap.is_some() || (!has_file && lacks_entries) {
        let (has_unknown, lacks_tables) = compare_tables(directory, &state).await?;
        let is_unexplained = gap.is_some() || !log.may_have_holes();
        if has_unknown && (lacks_tables || (lacks_entries && is_unexplained)) {
            return refuse("its last changes of tables are lost");
        }
    }
    if log.ends_before(region, flushed) {
        let cause = "the log ends before the entries that its tables have";
        return Err(refusal(log.directory(), cause.into()));
    }
    if !log.may_have_holes() && log.lacks(region, flushed.next()) {
        return refuse("it is older than the log, which no longer has the entries after it");
    }
    let mut findings = damaged.describe(region, flushed);
    let is_mended = mended.is_some();
    let what = "a byte is damaged; the checksum says what it was";
    findings.extend(is_mended.then(|| (path, what.to_owned())));
    Ok(Checked { file, is_mended, state, meta, damaged: damaged.indexes().collect(), findings })
}

/// Whether the directory has tables that the state does not know, and whether it lacks any.
async fn compare_tables(directory: &Path, state: &TreeState) -> Result<(bool, bool), Error> {
    let names = names(directory).await?;
    let there: BTreeSet<_> = names.iter().filter_map(|name| table_file_number(name)).cold_collect();
    let known: BTreeSet<_> = state.tables.iter().map(|table| table.file).cold_collect();
    let lacks = !known.is_subset(&there);
    // Older files may only wait for their removal.
    Ok((there.difference(&known).any(|file| lacks || *file >= state.next_file), lacks))
}

/// Refuses the directory of a region that no log has, if a new gap may have held its records. `gap`
/// is one that has no note on the disk yet.
pub(super) async fn check_unowned(
    data_dir: &Path,
    mut gap: Option<PathBuf>,
    is_owned: &dyn Fn(RegionId) -> bool,
) -> Result<(), Error> {
    let directory = regions_directory(data_dir);
    let regions = names(&directory).await?;
    let mut regions = regions.iter().filter_map(|name| name.parse().ok()).map(RegionId);
    let Some(region) = regions.find(|region| !is_owned(*region)) else { return Ok(()) };
    let cores = cores_directory(data_dir);
    for core in names(&cores).await?.iter().filter(|name| name.parse::<u16>().is_ok()) {
        let log = cores.join(core).join("log");
        if names(&log).await?.iter().any(|name| is_new_gap(name.as_ref())) {
            gap.get_or_insert(log);
        }
    }
    let cause = format!("no log has records of {}/{region}", directory.display());
    gap.map_or(Ok(()), |file| Err(Error::RegionDamaged { file, region, cause }))
}
