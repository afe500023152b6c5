//! Manifest edits as records of the core's log, and the manifest file as their checkpoint.
//!
//! The payload of an edit record begins with its kind:
//!
//! | byte | then | what |
//! | --- | --- | --- |
//! | 1 | `ManifestEdit` | a step of the tree's state |
//! | 2 | `TreeState` | the tree's whole state: after a split, a move, at the beginning |
//! | 3 | bytes | the owner's description of the region, the *meta* |
//!
//! The manifest file says which of them it has: those are passed over when the log is replayed.

use super::Engine;
use super::manifest_file::ManifestFile;
use crate::Error;
use crate::log::{Durability, Log, Record};
use crate::manifest::{ManifestEdit, TreeState};
use crate::tree::{EditSink, TaskMutex};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use pinion_types::{ColumnFamily, RegionId};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::path::PathBuf;
use std::rc::Rc;

pub(crate) const KIND_EDIT: u8 = 1;
pub(crate) const KIND_STATE: u8 = 2;
pub(crate) const KIND_META: u8 = 3;

/// The payload of an edit record.
pub(crate) fn payload(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(1 + body.len());
    payload.push(kind);
    payload.extend_from_slice(body);
    payload
}

/// One tree's edits in the log.
pub(crate) struct ManifestLog {
    log: Log,
    stream: RegionId,
    directory: PathBuf,
    edits_max: usize,
    meta: RefCell<Bytes>,
    checkpointing: Rc<TaskMutex>,
    /// Edit records in the log since the manifest file was written.
    since_checkpoint: Cell<usize>,
    /// The log's sequence of the last record whose edit the tree's state has. Those behind it may
    /// be on their way: the log has them, and the state does not.
    installed: Cell<u64>,
    /// The log's sequence of the last edit record that the manifest file makes superfluous.
    checkpointed: Cell<u64>,
    /// The generation and the last edit of the newest manifest file that was written or read.
    newest_file: Cell<Option<(u64, u64)>>,
}

impl ManifestLog {
    pub(crate) fn new(
        log: Log,
        stream: RegionId,
        directory: PathBuf,
        edits_max: usize,
        meta: Bytes,
    ) -> Self {
        Self {
            // The state that a tree opens with has every edit so far.
            installed: Cell::new(log.last_sequence(stream)),
            log,
            stream,
            directory,
            edits_max,
            meta: RefCell::new(meta),
            checkpointing: Rc::default(),
            since_checkpoint: Cell::new(0),
            checkpointed: Cell::new(0),
            newest_file: Cell::new(None),
        }
    }

    /// The owner's description of the region.
    pub(crate) fn meta(&self) -> Bytes {
        self.meta.borrow().clone()
    }

    /// Edit records up to this sequence of the stream need not be kept.
    pub(crate) fn checkpointed_through(&self) -> u64 {
        self.checkpointed.get()
    }

    /// Notes a new description, and appends it to the log beside `with`; durable with the next
    /// group that is.
    pub(crate) fn append_meta(&self, meta: Bytes, with: &[Record<'_>]) {
        let record = payload(KIND_META, &meta);
        let mut records = with.to_vec();
        records.push(Record::Edit { stream: self.stream, payload: &record });
        drop(self.log.append(&records, Durability::Buffered));
        self.set_meta(meta);
    }

    /// Notes a description that is in the log already.
    pub(crate) fn set_meta(&self, meta: Bytes) {
        self.since_checkpoint.set(self.since_checkpoint.get() + 1);
        *self.meta.borrow_mut() = meta;
    }

    /// The tree's state has the edits up to this record now.
    pub(crate) fn installed(&self, sequence: u64) {
        self.installed.set(sequence.max(self.installed.get()));
    }

    /// Writes the manifest file anew, with what `state` says is the tree's present state; the edit
    /// records that it has are then superfluous.
    pub(crate) async fn checkpoint(&self, state: impl FnOnce() -> TreeState) -> Result<(), Error> {
        // One at a time: they write the same file, and an older one must not come last.
        let _guard = self.checkpointing.lock().await;
        let through = self.installed.get();
        let generation = self.log.generation(self.stream);
        let file =
            ManifestFile { generation, edits_through: through, meta: self.meta(), state: state() };
        file.write(&self.directory).await?;
        self.since_checkpoint.set(0);
        self.checkpointed.set(through);
        self.newest_file.set(Some((generation, through)));
        Ok(())
    }

    /// Whether a start would need the manifest file. A young region has none.
    pub(super) fn needs_file(&self) -> bool {
        let kinds = self.log.edit_kinds(self.stream);
        let is_in_log = kinds.first() == Some(&KIND_STATE) && kinds.contains(&KIND_META);
        // A log that has failed may have dropped the edits for a removal that it never wrote.
        self.newest_file.get().is_some() || (!is_in_log && self.log.failure().is_none())
    }

    /// Whether the manifest file is missing, damaged, or older than it has been.
    pub(super) async fn is_file_lost(&self) -> Result<bool, Error> {
        let _guard = self.checkpointing.lock().await;
        let found = match ManifestFile::read(&self.directory).await {
            Ok(Some(file)) => Some((file.generation, file.edits_through)),
            Ok(None) => return Ok(self.needs_file()),
            Err(error) if error.is_loss() || matches!(error, Error::UnknownVersion { .. }) => {
                return Ok(true);
            }
            Err(error) => return Err(error),
        };
        self.newest_file.update(|newest| newest.max(found));
        Ok(found < self.newest_file.get())
    }

    async fn commit(&self, edit: ManifestEdit) -> Result<(), Error> {
        let record = payload(KIND_EDIT, &edit.to_bytes());
        let append = self
            .log
            .append(&[Record::Edit { stream: self.stream, payload: &record }], Durability::Sync);
        let sequence = self.log.last_sequence(self.stream);
        append.await?;
        // The tree takes the edit in before anything else runs.
        self.installed(sequence);
        self.since_checkpoint.set(self.since_checkpoint.get() + 1);
        Ok(())
    }

    /// Whether it is time to write the manifest file anew.
    pub(crate) fn wants_checkpoint(&self) -> bool {
        self.since_checkpoint.get() >= self.edits_max
    }
}

impl Engine {
    /// Gives up a region's damaged tables of a family, and all older ones, whose deleted keys would
    /// otherwise come back. Returns whether there were any.
    pub async fn give_up_tables(&self, id: RegionId, family: ColumnFamily) -> Result<bool, Error> {
        let region = self.region(id).ok_or(Error::NoSuchRegion { region: id })?;
        let _held = self.hold(&region).await?;
        self.flush_now(&region).await?;
        let version = region.tree.view().version.clone();
        let damaged = version.tables().filter(|it| it.table.is_damaged()).map(|it| &it.reference);
        let damaged = damaged.filter(|table| table.family() == Some(family));
        let Some(newest) = damaged.map(|it| (it.level, Reverse(it.meta.largest_sequence))).min()
        else {
            return Ok(false);
        };
        let mut state = region.tree.state();
        state.edit += 1;
        state.tables.retain(|it| {
            it.family() != Some(family) || (it.level, Reverse(it.meta.largest_sequence)) < newest
        });
        let record = payload(KIND_STATE, &state.to_bytes());
        let log = &self.0.log;
        let append = log.append(&[Record::Edit { stream: id, payload: &record }], Durability::Sync);
        let sequence = log.last_sequence(id);
        append.await?;
        region.tree.install(state).await?;
        region.manifest.installed(sequence);
        region.tree.look_for_damage();
        Ok(true)
    }
}

/// How a tree makes its edits durable: in the log.
pub(crate) struct LogSink(pub(crate) Rc<ManifestLog>);

impl EditSink for LogSink {
    fn commit(&self, edit: ManifestEdit) -> LocalBoxFuture<'_, Result<(), Error>> {
        Box::pin(self.0.commit(edit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogConfig;
    use pinion_runtime::{fs, sim};
    use pinion_types::CoreId;

    #[test]
    fn an_edit_on_its_way_is_not_made_superfluous() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let directory = PathBuf::from("/log");
                fs::create_dir_all(&directory).await.unwrap();
                let config =
                    LogConfig { core: CoreId(0), segment_bytes: 128 << 10, ..LogConfig::default() };
                let (log, _) = Log::open(&directory, config).await.unwrap();
                let stream = RegionId(1);
                let manifest = Rc::new(ManifestLog::new(
                    log.clone(),
                    stream,
                    directory.clone(),
                    4,
                    Bytes::new(),
                ));
                let state = TreeState::default();
                let mut next = state.clone();
                let edit = ManifestEdit { number: 1, ..ManifestEdit::default() };
                next.apply(&edit).unwrap();
                let committing = {
                    let manifest = manifest.clone();
                    pinion_runtime::spawn(async move { manifest.commit(edit).await })
                };
                // The edit is in the log and the tree's state does not have it: the file must not
                // claim it.
                while log.last_sequence(stream) == 0 {
                    pinion_runtime::yield_now().await;
                }
                manifest.checkpoint(|| state).await.unwrap();
                assert_eq!(manifest.checkpointed_through(), 0);
                committing.await.unwrap();
                manifest.checkpoint(|| next.clone()).await.unwrap();
                assert_eq!(manifest.checkpointed_through(), 1);
                // Two at once do not get into each other's way.
                let two =
                    (manifest.checkpoint(|| next.clone()), manifest.checkpoint(|| next.clone()));
                let (first, second) = futures_util::future::join(two.0, two.1).await;
                first.and(second).unwrap();
            });
        });
    }
}
