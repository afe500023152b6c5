//! Reads logs and manifests for a salvage. Unlike a start, it takes whatever is sound.

use super::edits::{KIND_EDIT, KIND_META, KIND_STATE};
use super::manifest_file::ManifestFile;
use super::open::replay_edits;
use crate::Error;
use crate::log::{AtGap, Examined, ReadOnly, RecoveredStream};
use crate::manifest::{ManifestEdit, TreeState};
use bytes::Bytes;
use pinion_runtime::compiled_once;
use pinion_types::{CoreId, LogIndex, RegionId};
use std::path::Path;

/// What is known of a region.
#[derive(Default)]
pub struct Description {
    /// The owner's description of it, or nothing.
    pub meta: Bytes,
    /// Its tables at some time.
    pub state: Option<TreeState>,
    /// Whether these are its tables at the end of its log.
    pub is_current: bool,
    /// The last entry that a table is known to have, and the sequence of its last write.
    pub flushed: Option<(LogIndex, u64)>,
}

/// Reads a core's log with the entries that `keeps` names. Also returns whether it has a gap that
/// no start has passed.
#[compiled_once(?Send)]
pub async fn read_log(
    directory: &Path,
    core: CoreId,
    keeps: &dyn Fn(RegionId, LogIndex) -> bool,
) -> Result<(Examined, bool), Error> {
    let (examined, log) = ReadOnly::examine_some(directory, core, AtGap::Skip, keeps).await?;
    Ok((examined, log.checker().new_gap().is_some()))
}

/// Describes the region in `directory` by its manifest file and its stream. Either may be missing.
#[compiled_once(?Send)]
pub async fn describe(directory: &Path, stream: Option<&RecoveredStream>) -> Description {
    let file = ManifestFile::read_mended(directory).await.ok().and_then(|(file, _)| file);
    let flushed = |state: &TreeState| Some((state.applied().0, state.last_sequence));
    let mut known = Description::default();
    if let Some(ManifestFile { meta, state, .. }) = file.clone() {
        known = Description { meta, flushed: flushed(&state), state: Some(state), ..known };
    }
    let generation = file.as_ref().map_or(0, |file| file.generation);
    // The region has moved on to a core whose log is lost.
    let Some(stream) = stream.filter(|stream| stream.generation >= generation) else {
        return known;
    };
    let last = |kind| stream.edits.iter().rev().find_map(|(_, edit)| edit.strip_prefix(&[kind]));
    let has_base = file.is_some() || last(KIND_STATE).and(last(KIND_META)).is_some();
    if has_base && let Ok((state, meta)) = replay_edits(file.unwrap_or_default(), stream) {
        return Description {
            meta,
            flushed: flushed(&state),
            state: Some(state),
            is_current: true,
        };
    }
    if let Some(edit) = last(KIND_EDIT).and_then(|edit| ManifestEdit::from_bytes(edit).ok()) {
        known.flushed = known.flushed.max(Some((LogIndex(edit.applied_index), edit.last_sequence)));
    }
    known
}
