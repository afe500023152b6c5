//! Flushing: what memtables hold becomes tables of level 0.

use super::{Tree, View};
use crate::Error;
use crate::compaction::FlushedFiles;
use crate::log::Log;
use crate::memtable::Memtable;
use pinion_runtime::compiled_once;
use pinion_types::{ColumnFamily, LogIndex, Term};
use std::rc::Rc;

/// What a flush puts into tables.
pub(crate) struct Flushed {
    pub(crate) memtables: Vec<Rc<Memtable>>,
    /// The last Raft entry that is then in tables.
    pub(crate) applied: (LogIndex, Term),
    /// The last sequence that is then in tables.
    pub(crate) last_sequence: u64,
}

impl Tree {
    /// Makes the active memtable wait for a flush and begins a new one. Nothing happens when it
    /// holds nothing.
    pub(crate) fn rotate(&self) {
        let view = self.view();
        if view.active.is_empty() {
            return;
        }
        let active =
            Rc::new(Memtable::new(self.applied(), self.last_sequence(), &self.0.files.notifier));
        let rotated = std::iter::once(&view.active).chain(&view.rotated).cloned().collect();
        self.set_view(View { active, rotated, version: view.version.clone() });
    }

    /// Writes everything that was applied before the call to tables. The caller has made sure that
    /// the log holds all of it durably. Writes go on meanwhile. When it returns,
    /// [`flushed`](Self::flushed) is at least what [`applied`](Self::applied) was.
    ///
    /// # Errors
    /// When a table cannot be written, for want of space for instance, or when the manifest's edit
    /// fails. The tree is then as it was, and in the first case the flush can be tried again.
    pub async fn flush(&self) -> Result<(), Error> {
        self.flush_behind(None).await
    }

    /// The same, but first makes durable in `log` what the tables will have. Entries may be applied
    /// before the log has them, also while it syncs.
    pub(crate) async fn flush_behind(&self, log: Option<&Log>) -> Result<(), Error> {
        self.check_not_retired()?;
        // What comes from here on may not be durable in the log.
        self.rotate();
        let (applied, last_sequence, watermark) =
            (self.applied(), self.last_sequence(), self.0.watermark.get());
        if let Some(log) = log {
            log.sync().await?;
        }
        let guard = self.0.flushing.lock().await;
        let view = self.view();
        let is_due = |memtable: &&Rc<Memtable>| memtable.last_sequence() <= last_sequence;
        let memtables: Vec<_> = view.rotated.iter().filter(is_due).cloned().collect();
        drop(view);
        let is_flushed = memtables.is_empty() && applied.0 <= self.flushed().0;
        let flushed = match is_flushed {
            true => Ok(()),
            false => self.flush_memtables(&Flushed { memtables, applied, last_sequence }).await,
        };
        if flushed.is_ok() {
            self.0.flushed_watermark.set(watermark.max(self.0.flushed_watermark.get()));
            self.judge_garbage_at(watermark);
        }
        drop(guard);
        self.purge_after_step().await;
        flushed
    }

    #[compiled_once(?Send)]
    async fn flush_memtables(&self, flushed: &Flushed) -> Result<(), Error> {
        self.0.gaps.forget_unused();
        let mut added = Vec::new();
        let mut files = Vec::new();
        for family in ColumnFamily::ALL {
            let (tables, written) = self.write_level0(family, &flushed.memtables).await?;
            added.extend(tables);
            files.push(written);
        }
        assert!(
            added.iter().all(|it| it.reference.meta.largest_sequence <= flushed.last_sequence),
            "a flush writes nothing that is newer than its position in the log"
        );
        let committed = self.commit(&[], &added, Some(flushed)).await;
        if committed.is_ok() || self.is_uncertain() {
            files.iter_mut().for_each(FlushedFiles::keep);
        }
        committed?;
        self.note_flushed(&added);
        for (family, written) in ColumnFamily::ALL.into_iter().zip(&mut files) {
            written.hand_over(self.version().family(family));
        }
        Ok(())
    }

    /// Whether it is unknown what the manifest says.
    pub(crate) fn is_uncertain(&self) -> bool {
        self.0.uncertain.get()
    }
}
