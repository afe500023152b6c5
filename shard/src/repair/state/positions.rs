//! How far the logs of this store and of the others are. Only core 0 uses this.

use super::PEERS_UNKNOWN;
use crate::records::log_positions::LogPositions;
use pinion_runtime::Semaphore;
use pinion_types::small_map::SmallSet;
use pinion_types::{PeerId, StoreId};
use std::cell::{Cell, Ref, RefCell};

#[derive(Default)]
pub(crate) struct Positions {
    record: RefCell<LogPositions>,
    /// Whether `record` has changed since it was written to disk.
    is_dirty: Cell<bool>,
    writer: Semaphore<1>,
    /// The stores that have restarted since they were last sent a report.
    restarted: RefCell<SmallSet<StoreId>>,
    /// Peers of this store that are silent or forgotten, and wait to be replaced.
    to_replace: RefCell<Vec<PeerId>>,
}

impl Positions {
    pub(super) fn new(record: LogPositions) -> Self {
        Self { record: record.into(), ..Self::default() }
    }

    pub(crate) fn get(&self) -> Ref<'_, LogPositions> {
        self.record.borrow()
    }

    /// Changes the positions. `change` returns whether they must be saved, and so does this.
    pub(crate) fn update(&self, change: impl FnOnce(&mut LogPositions) -> bool) -> bool {
        let must_save = change(&mut self.record.borrow_mut());
        self.is_dirty.update(|is_dirty| is_dirty || must_save);
        must_save
    }

    pub(crate) fn is_saving(&self) -> bool {
        self.writer.taken() > 0
    }

    /// Waits for earlier writes, and calls `write` if there are changes that they lack.
    pub(crate) async fn save<E>(
        &self,
        write: impl AsyncFnOnce(&LogPositions) -> Result<(), E>,
    ) -> Result<(), E> {
        let _permit = self.writer.acquire().await;
        if !self.is_dirty.take() {
            return Ok(());
        }
        let record = self.get().clone();
        write(&record).await.inspect_err(|_| self.is_dirty.set(true))
    }

    pub(crate) fn note_restart(&self, store: StoreId) {
        self.restarted.borrow_mut().insert(store);
    }

    pub(crate) fn take_restart(&self, store: StoreId) -> bool {
        self.restarted.borrow_mut().remove(&store)
    }

    pub(crate) fn peers_to_replace(&self) -> Vec<PeerId> {
        self.to_replace.borrow().clone()
    }

    /// Does nothing until the store knows which ids are new, because it cannot tell a new peer from
    /// a forgotten one before.
    pub(crate) fn set_peers_to_replace(&self, peers: Vec<PeerId>) {
        if self.get().doubts.forgotten_below != PEERS_UNKNOWN {
            self.to_replace.replace(peers);
        }
    }
}
