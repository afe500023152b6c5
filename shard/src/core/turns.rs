//! The work that waits for the core's loop. Any part of the core may add to it.

use crate::replica::{Peer, Persist};
use pinion_capnp::link::RegionMessage;
use pinion_engine::log::Ticket;
use pinion_raft::{Entry, Work};
use pinion_runtime::{Instant, Notify};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::rc::Rc;

/// Entries for which the list of a turn keeps its memory.
const ENTRIES_KEPT: usize = 1024;

/// The input of the next turn, and the loop's clock.
#[derive(Default)]
pub(crate) struct Turns {
    /// Peers that have something to propose or to write.
    queue: RefCell<Vec<Rc<Peer>>>,
    /// Messages that came before their peers existed.
    redelivered: RefCell<Vec<RegionMessage>>,
    work: Notify,
    /// The lists in which each peer returns its work.
    buffers: RefCell<Work>,
    entries: RefCell<Vec<Entry>>,
    now: Cell<Instant>,
}

impl Turns {
    pub(crate) fn enqueue(&self, peer: &Rc<Peer>) {
        if self.add(peer) {
            self.ask_for_turn();
        }
    }

    /// Queues a peer for a turn that the caller begins. Returns `false` if it was queued already.
    pub(crate) fn add(&self, peer: &Rc<Peer>) -> bool {
        let is_new = peer.enqueue();
        if is_new {
            self.queue.borrow_mut().push(peer.clone());
        }
        is_new
    }

    /// Queues a peer that has work left.
    pub(crate) fn enqueue_if_busy(&self, peer: &Rc<Peer>) {
        if peer.has_work() && peer.takes_turns() {
            self.enqueue(peer);
        }
    }

    pub(crate) fn take_queue(&self) -> Vec<Rc<Peer>> {
        self.queue.borrow_mut().split_off(0)
    }

    pub(crate) fn buffers(&self) -> RefMut<'_, Work> {
        self.buffers.borrow_mut()
    }

    /// An empty list for the entries that a turn writes.
    pub(crate) fn take_entries(&self) -> Vec<Entry> {
        self.entries.take()
    }

    pub(crate) fn return_entries(&self, mut entries: Vec<Entry>) {
        entries.clear();
        entries.shrink_to(ENTRIES_KEPT);
        self.entries.replace(entries);
    }

    pub(crate) fn redeliver(&self, message: RegionMessage) {
        self.redelivered.borrow_mut().push(message);
        self.ask_for_turn();
    }

    pub(crate) fn take_redelivered(&self) -> Vec<RegionMessage> {
        self.redelivered.take()
    }

    pub(crate) fn ask_for_turn(&self) {
        self.work.notify();
    }

    pub(crate) async fn until_asked(&self) {
        self.work.wait().await;
    }

    /// Reads the clock once for all peers of a step of the loop.
    pub(crate) fn read_clock(&self) -> Instant {
        self.now.set(pinion_runtime::now());
        self.now()
    }

    /// The last reading of the clock.
    pub(crate) fn now(&self) -> Instant {
        self.now.get()
    }
}

/// Writes that the log has not reported as durable yet, in order.
#[derive(Default)]
pub(crate) struct Writes {
    queue: RefCell<VecDeque<Write>>,
    added: Notify,
}

/// Parts of turns that the log writes together.
struct Write {
    /// `None` if the parts are durable as soon as the writes before them are.
    ticket: Option<Ticket>,
    parts: Vec<(Rc<Peer>, Persist)>,
}

impl Writes {
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    pub(crate) fn push(&self, ticket: Option<Ticket>, parts: Vec<(Rc<Peer>, Persist)>) {
        self.queue.borrow_mut().push_back(Write { ticket, parts });
        self.added.notify();
    }

    /// Waits until the oldest write is durable, and returns its parts. Only one task may wait.
    pub(crate) async fn next(&self) -> Result<Vec<(Rc<Peer>, Persist)>, pinion_engine::Error> {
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
