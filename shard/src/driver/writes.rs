//! The loop's writes to the log that are in flight, and the lists that its iterations reuse.

use crate::replica::{Peer, PeerWrite};
use pinion_engine::log::Ticket;
use pinion_raft::{Entry, Work};
use pinion_runtime::Notify;
use std::cell::{RefCell, RefMut};
use std::collections::VecDeque;
use std::rc::Rc;

/// Entries for which the list of an iteration keeps its memory.
const ENTRIES_KEPT: usize = 1024;

/// Writes that the log has not reported as durable yet, in order.
#[derive(Default)]
pub(super) struct LogWrites {
    queue: RefCell<VecDeque<LogWrite>>,
    added: Notify,
}

/// Parts of iterations that the log writes together.
struct LogWrite {
    /// `None` if the parts are durable as soon as the writes before them are.
    ticket: Option<Ticket>,
    parts: Vec<(Rc<Peer>, PeerWrite)>,
}

impl LogWrites {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    pub(super) fn push(&self, ticket: Option<Ticket>, parts: Vec<(Rc<Peer>, PeerWrite)>) {
        self.queue.borrow_mut().push_back(LogWrite { ticket, parts });
        self.added.notify();
    }

    /// Waits until the oldest write is durable, and returns its parts. Only one task may wait.
    pub(super) async fn next(&self) -> Result<Vec<(Rc<Peer>, PeerWrite)>, pinion_engine::Error> {
        while self.is_empty() {
            self.added.wait().await;
        }
        let ticket = self.queue.borrow_mut().front_mut().and_then(|write| write.ticket.take());
        if let Some(ticket) = ticket {
            ticket.await?;
        }
        Ok(self.queue.borrow_mut().pop_front().expect("only this task takes writes away").parts)
    }
}

/// The lists that each iteration reuses.
#[derive(Default)]
pub(super) struct IterationBuffers {
    work: RefCell<Work>,
    entries: RefCell<Vec<Entry>>,
}

impl IterationBuffers {
    /// The lists in which each peer returns its work.
    pub(super) fn work(&self) -> RefMut<'_, Work> {
        self.work.borrow_mut()
    }

    /// An empty list for the entries that an iteration writes.
    pub(super) fn take_entries(&self) -> Vec<Entry> {
        self.entries.take()
    }

    pub(super) fn return_entries(&self, mut entries: Vec<Entry>) {
        entries.clear();
        entries.shrink_to(ENTRIES_KEPT);
        self.entries.replace(entries);
    }
}
