//! A store that takes links and keeps what it hears: for tests of the link.

use pinion_capnp::{LinkHello, Refusal};
use pinion_capnp_server::link::{
    AllocateIds, FirstId, Frame, ReceivedFiles, RegionMessage, SnapshotAbort, SnapshotChunk,
    SnapshotDone, SnapshotKey, SnapshotOffer, Taken,
};
use pinion_capnp_server::{LinkService, NoTxns, NoWatches, Services};
use pinion_types::StoreId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The cluster of every receiver.
pub(crate) const CLUSTER: u64 = 7;
/// The receiver's store.
pub(crate) const RECEIVER: StoreId = StoreId(2);

/// The store. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Receiver(Rc<Inner>);

#[derive(Default)]
struct Inner {
    hellos: RefCell<Vec<LinkHello>>,
    batches: RefCell<Vec<Vec<RegionMessage>>>,
    offers: RefCell<Vec<SnapshotOffer>>,
    chunks: RefCell<Vec<SnapshotChunk>>,
    aborted: RefCell<Vec<SnapshotKey>>,
    last_id: Cell<u64>,
    /// How long the calls of a snapshot take.
    delay: Cell<Duration>,
}

#[allow(dead_code, reason = "not every user of this module does all of it")]
impl Receiver {
    /// What stores said of themselves.
    pub(crate) fn hellos(&self) -> Vec<LinkHello> {
        self.0.hellos.borrow().clone()
    }

    /// The batches that came since the last look.
    pub(crate) fn take_batches(&self) -> Vec<Vec<RegionMessage>> {
        self.0.batches.take()
    }

    /// The messages that came since the last look.
    pub(crate) fn take_messages(&self) -> Vec<RegionMessage> {
        self.take_batches().concat()
    }

    pub(crate) fn chunks(&self) -> Vec<SnapshotChunk> {
        self.0.chunks.borrow().clone()
    }

    pub(crate) fn aborted(&self) -> Vec<SnapshotKey> {
        self.0.aborted.borrow().clone()
    }

    /// Lets each call of a snapshot take so long.
    pub(crate) fn set_delay(&self, delay: Duration) {
        self.0.delay.set(delay);
    }

    /// What a connection to this store is served with.
    pub(crate) fn services<R, A>(
        &self,
        raw: R,
        admin: A,
    ) -> Rc<Services<R, A, Self, NoTxns, NoWatches>> {
        Rc::new(Services { raw, admin, link: self.clone(), txn: NoTxns, watch: NoWatches })
    }

    async fn after_delay<T>(&self, answer: T) -> T {
        let delay = self.0.delay.get();
        if !delay.is_zero() {
            pinion_runtime::sleep(delay).await;
        }
        answer
    }
}

impl LinkService for Receiver {
    fn hello(&self, hello: &LinkHello) -> Result<(), Refusal> {
        self.0.hellos.borrow_mut().push(hello.clone());
        hello.check(CLUSTER, RECEIVER)
    }

    fn frame(&self, frame: Frame) -> impl Future<Output = Result<Taken, Refusal>> {
        self.0.batches.borrow_mut().push(frame.messages);
        std::future::ready(Ok(Taken))
    }

    async fn snapshot_offer(&self, offer: SnapshotOffer) -> Result<ReceivedFiles, Refusal> {
        let there = offer.files.iter().map(|&(number, bytes)| (number, bytes / 2)).collect();
        self.0.offers.borrow_mut().push(offer);
        self.after_delay(Ok(ReceivedFiles(there))).await
    }

    async fn snapshot_chunk(&self, chunk: SnapshotChunk) -> Result<(), Refusal> {
        self.0.chunks.borrow_mut().push(chunk);
        self.after_delay(Ok(())).await
    }

    async fn snapshot_done(&self, SnapshotDone(key): SnapshotDone) -> Result<(), Refusal> {
        let is_known = self.0.offers.borrow().iter().any(|offer| offer.key() == Some(key));
        let outcome = is_known.then_some(()).ok_or_else(|| Refusal::invalid("no such offer"));
        self.after_delay(outcome).await
    }

    fn snapshot_abort(
        &self,
        SnapshotAbort(key): SnapshotAbort,
    ) -> impl Future<Output = Result<Taken, Refusal>> {
        self.0.aborted.borrow_mut().push(key);
        std::future::ready(Ok(Taken))
    }

    async fn allocate_ids(&self, AllocateIds { count }: AllocateIds) -> Result<FirstId, Refusal> {
        let first = self.0.last_id.get() + 1;
        self.0.last_id.set(self.0.last_id.get() + count);
        self.after_delay(Ok(FirstId(first))).await
    }
}
