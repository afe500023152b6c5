//! Calls that a closure makes on the client's own thread. They pass the queue, because all permits
//! may belong to the closures that wait for them.

use super::Client;
use super::deadline::Deadline;
use super::following::Current;
use super::queue::{Job, QueueId};
use pinion_runtime::spawn;
use std::cell::{Cell, RefCell};

thread_local! {
    /// The queue that this thread serves. Each call looks at it, so it has no destructor.
    static QUEUE: Cell<Option<QueueId>> = const { Cell::new(None) };
    static CLUSTER: RefCell<Option<Current>> = const { RefCell::new(None) };
}

/// Marks this thread as a client's own, until it is dropped.
pub(super) struct OwnThread(());

impl OwnThread {
    pub(super) fn enter(queue: QueueId, current: &Current) -> Self {
        QUEUE.set(Some(queue));
        CLUSTER.set(Some(current.clone()));
        Self(())
    }
}

impl Drop for OwnThread {
    fn drop(&mut self) {
        QUEUE.take();
        CLUSTER.take();
    }
}

impl Client {
    #[inline]
    pub(super) fn is_on_own_thread(&self) -> bool {
        QUEUE.get() == Some(self.queue.id())
    }
}

/// Starts a job on the client's own thread.
pub(super) fn start(job: Job, deadline: Option<Deadline>) {
    let current = CLUSTER.with_borrow(Clone::clone).expect("this is the client's thread");
    drop(spawn(job(Deadline::limit(deadline, &current.get()))));
}
