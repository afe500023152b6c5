//! Reads manifests for a salvage. Unlike a start, it takes whatever is sound.

use super::edits::{KIND_EDIT, KIND_META, KIND_STATE};
use super::manifest_file::ManifestFile;
use super::open::replay_edits;
use crate::log::RecoveredStream;
use crate::log::remains::Ownership;
use crate::manifest::{ManifestEdit, TreeState};
use bytes::Bytes;
use pinion_runtime::compiled_once;
use pinion_types::{LogIndex, Term};
use std::path::Path;

/// What is known of a region.
#[derive(Default)]
pub struct Description {
    /// The owner's description of it, or nothing.
    pub meta: Bytes,
    /// The description in its manifest file, or nothing.
    pub meta_of_file: Bytes,
    /// Its tables at some time.
    pub state: Option<TreeState>,
    /// Whether these are its tables at the end of its log.
    pub is_current: bool,
    /// Whether a checksum has corrected a byte of its manifest file.
    pub is_guessed: bool,
    /// Its last flush that is known.
    pub flushed: Option<Flush>,
}

/// The last entry that a tree's tables had at some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Flush {
    /// The entry's index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The tree's last sequence after that entry.
    pub sequence: u64,
}

impl Flush {
    fn of(state: &TreeState) -> Self {
        let (index, term) = state.applied();
        Self { index, term, sequence: state.last_sequence }
    }
}

/// The flush that an edit record tells of.
pub(crate) fn flush_in(record: &[u8]) -> Option<Flush> {
    match record.split_first()? {
        (&KIND_STATE, state) => Some(Flush::of(&TreeState::from_bytes(state).ok()?)),
        (&KIND_EDIT, edit) => {
            let edit = ManifestEdit::from_bytes(edit).ok()?;
            let index = LogIndex(edit.applied_index);
            Some(Flush { index, term: Term(edit.applied_term), sequence: edit.last_sequence })
        }
        _ => None,
    }
}

/// The description that an edit record has.
pub(crate) fn meta_in(record: &Bytes) -> Option<Bytes> {
    record.starts_with(&[KIND_META]).then(|| record.slice(1..))
}

/// Describes the region in `directory` by its manifest file and its log. Either may be missing.
#[compiled_once(?Send)]
pub async fn describe(directory: &Path, log: Option<&Ownership>) -> Description {
    let (file, damage) = ManifestFile::read_repaired(directory).await.unwrap_or_default();
    let mut known = Description { is_guessed: damage.is_some(), ..Description::default() };
    if let Some(ManifestFile { meta, state, .. }) = file.clone() {
        known.flushed = Some(Flush::of(&state));
        known.state = Some(state);
        known.meta_of_file = meta.clone();
        known.meta = meta;
    }
    let of_file = file.as_ref().map_or(0, |file| file.generation);
    // With a lower generation, the region has moved on to a core whose log is lost.
    let Some(log) = log.filter(|log| log.generation.is_none_or(|own| own >= of_file)) else {
        return known;
    };
    // A whole state does not need the edits before it, some of which may be lost.
    let mut edits = log.edits.clone();
    let last = |kind| log.edits.iter().rfind(|(_, edit)| edit.starts_with(&[kind]));
    if let Some((whole, _)) = last(KIND_STATE) {
        edits.retain(|(sequence, edit)| sequence >= whole || edit.starts_with(&[KIND_META]));
    }
    let generation = log.generation.unwrap_or(of_file);
    let stream = RecoveredStream { generation, edits, ..RecoveredStream::default() };
    let has_base = file.is_some() || last(KIND_STATE).and(last(KIND_META)).is_some();
    if has_base && let Ok((state, meta)) = replay_edits(file.unwrap_or_default(), &stream) {
        known.flushed = Some(Flush::of(&state));
        return Description { meta, state: Some(state), is_current: true, ..known };
    }
    if has_base
        && known.meta.is_empty()
        && let Some(meta) = last(KIND_META).and_then(|(_, record)| meta_in(record))
    {
        known.meta = meta;
    }
    known.flushed = known.flushed.max(log.edits.iter().rev().find_map(|(_, it)| flush_in(it)));
    known
}
