//! The work that waits for the core's loop. Any part of the core may add to it.

use crate::replica::Peer;
use pinion_capnp_server::link::RegionMessage;
use pinion_runtime::{Instant, Notify};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The input of the next iteration, and the loop's clock.
#[derive(Default)]
pub(crate) struct WorkQueue {
    /// Peers that have something to propose or to write.
    queue: RefCell<Vec<Rc<Peer>>>,
    /// Messages that came before their peers existed.
    redelivered: RefCell<Vec<RegionMessage>>,
    work: Notify,
    now: Cell<Instant>,
}

impl WorkQueue {
    pub(crate) fn enqueue(&self, peer: &Rc<Peer>) {
        if self.add(peer) {
            self.request_iteration();
        }
    }

    /// Queues a peer for an iteration that the caller begins. Returns `false` if it was queued
    /// already.
    pub(crate) fn add(&self, peer: &Rc<Peer>) -> bool {
        let is_new = peer.enqueue();
        if is_new {
            self.queue.borrow_mut().push(peer.clone());
        }
        is_new
    }

    /// Queues a peer that has work left.
    pub(crate) fn enqueue_if_busy(&self, peer: &Rc<Peer>) {
        if peer.has_work() && peer.is_driven() {
            self.enqueue(peer);
        }
    }

    pub(crate) fn take_queue(&self) -> Vec<Rc<Peer>> {
        self.queue.borrow_mut().split_off(0)
    }

    pub(crate) fn redeliver(&self, message: RegionMessage) {
        self.redelivered.borrow_mut().push(message);
        self.request_iteration();
    }

    pub(crate) fn take_redelivered(&self) -> Vec<RegionMessage> {
        self.redelivered.take()
    }

    pub(crate) fn request_iteration(&self) {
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
