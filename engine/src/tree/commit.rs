//! The steps of a tree's manifest, which add and remove tables.

use super::flush::Flushed;
use super::{TableHandle, Tree, View};
use crate::Error;
use crate::manifest::{ManifestEdit, TableRef, TreeState};
use crate::memtable::Memtable;
use pinion_runtime::compiled_once;
use std::rc::Rc;

impl Tree {
    /// Makes a step of the manifest durable, then lets readers see it.
    #[compiled_once(?Send)]
    pub(crate) async fn commit(
        &self,
        removed: &[u64],
        added: &[Rc<TableHandle>],
        flushed: Option<&Flushed>,
    ) -> Result<(), Error> {
        let guard = self.0.committing.lock().await;
        self.check_not_retired()?;
        if self.0.uncertain.get() {
            return Err(Error::ManifestUncertain);
        }
        let (edit, next) = self.edit(removed, added, flushed)?;
        if let Err(error) = self.0.sink.commit(edit).await {
            self.0.uncertain.set(!error.is_refused_append());
            return Err(error);
        }
        *self.0.state.borrow_mut() = next;
        let view = self.view();
        let version = view.version.with(removed, added);
        for table in view.version.tables() {
            if removed.contains(&table.file())
                && added.iter().all(|moved| moved.file() != table.file())
            {
                table.set_obsolete();
            }
        }
        let memtables = flushed.map_or_default(|flushed| flushed.memtables.as_slice());
        let is_flushed = |memtable: &&Rc<Memtable>| {
            memtables.iter().any(|flushed| Rc::ptr_eq(flushed, memtable))
        };
        self.set_view(View {
            active: view.active.clone(),
            rotated: view
                .rotated
                .iter()
                .filter(|memtable| !is_flushed(memtable))
                .cloned()
                .collect(),
            version: Rc::new(version),
        });
        drop(guard);
        Ok(())
    }

    /// The next edit, and the state after it.
    fn edit(
        &self,
        removed: &[u64],
        added: &[Rc<TableHandle>],
        flushed: Option<&Flushed>,
    ) -> Result<(ManifestEdit, TreeState), Error> {
        let mut state = self.state();
        let (index, term) = flushed.map_or(state.applied(), |flushed| flushed.applied);
        let edit = ManifestEdit {
            number: state.edit + 1,
            removed: removed.to_vec(),
            added: added.iter().map(|table| table.reference.clone()).collect::<Vec<TableRef>>(),
            last_sequence: flushed.map_or(state.last_sequence, |flushed| flushed.last_sequence),
            applied_index: index.0,
            applied_term: term.0,
            next_file: self.0.files.next(),
        };
        state.apply(&edit)?;
        Ok((edit, state))
    }
}
