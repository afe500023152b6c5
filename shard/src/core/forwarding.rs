//! A core's means to pass calls on to the leaders of their regions.

use crate::core::Shard;
use crate::core::admission::{Admission, Admitted};
use crate::core::metrics::CallKind;
use crate::core::propose::RETRY_AFTER;
use crate::core::waits::Waits;
use crate::options::AdmissionLimits;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::server::{AnswerRoom, PlainCalls, TakenRoom};
use pinion_capnp::txn::hosted::Host;
use pinion_capnp::txn::{
    GetKeys, HeldLocks, InRegion, KeysAt, RefreshKeys, ScanKeys, ScanLocks, TxnCommand,
};
use pinion_capnp::watch::Next;
use pinion_capnp::{RawAnswer, RawRequest, Refusal, TxnAnswer};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, JoinHandle, SemaphorePermit, boxed, spawn};
use pinion_txn::command::{
    AtomicWrite, BatchRollback, CheckSecondaryLocks, CheckTxnStatus, Commit, ComputedPrewrite,
    Heartbeat, LockKeys, Prewrite,
};
use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

/// Room for an answer whose size is not known yet. Too small: more large answers arrive at once
/// than the connection may hold, and it ends. Too large: few reads of a connection are under way.
const ANSWER_BYTES_EXPECTED: usize = 16 << 10;

/// How long a store that stops goes on serving its own forwarded calls, and how often it looks.
const CLOSE_MAX: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// Does calls without a context wherever their regions are led. The core owns it, so it must not
/// keep the [`Shard`] beyond a call.
pub trait Forwarder:
    Forward<GetKeys>
    + Forward<KeysAt>
    + Forward<ScanKeys>
    + Forward<ScanLocks>
    + Forward<RefreshKeys>
    + Forward<Prewrite>
    + Forward<Commit>
    + Forward<BatchRollback>
    + Forward<CheckTxnStatus>
    + Forward<CheckSecondaryLocks>
    + Forward<Heartbeat>
    + Forward<AtomicWrite>
    + Forward<ComputedPrewrite>
    + Forward<LockKeys>
    + Forward<HeldLocks<false>>
    + Forward<HeldLocks<true>>
{
    /// Does a raw call.
    fn raw(&self, shard: Shard, request: RawRequest) -> LocalBoxFuture<'static, RawAnswer>;

    /// Moves a plain call with this stored key to a list for its leader. Returns `false` if it has
    /// to be an ordinary call.
    #[doc(hidden)]
    fn enlist(&self, shard: &Shard, calls: &PlainCalls, index: usize, key: &[u8]) -> bool {
        let _ = (shard, calls, index, key);
        false
    }

    /// Runs the hosted transactions of the connection that has this room.
    fn host(&self, shard: Shard, room: AnswerRoom) -> Rc<dyn Host>;

    /// Reads the next changes of a watch, for the connection that has this room.
    fn watch(
        &self,
        shard: Shard,
        next: Next,
        room: AnswerRoom,
    ) -> LocalBoxFuture<'_, AnswerOf<Next>>;
}

/// Does a call of `TxnKv` wherever its region is led.
pub trait Forward<C: TxnCommand> {
    /// Admits and does the call. `room` is for its answer.
    fn forward(
        &self,
        shard: Shard,
        call: InRegion<C>,
        room: Option<TakenRoom>,
    ) -> LocalBoxFuture<'_, TxnAnswer<C::Answer>>;
}

/// A forwarded call in progress, until this is dropped. A core that stops waits for it.
pub struct Permit {
    _admitted: Admitted,
    _under_way: SemaphorePermit,
}

/// Admits a forwarded call of `bytes`. One of any size is admitted if it is alone.
pub fn admit(shard: &Shard, bytes: usize) -> Result<Permit, Refusal> {
    admit_step(shard, bytes, false)
}

/// The same for a step of a transaction. The owners of locks have as much room again, because their
/// waiters may have taken all.
#[doc(hidden)]
pub fn admit_step(shard: &Shard, bytes: usize, has_locks: bool) -> Result<Permit, Refusal> {
    permit(shard, bytes, has_locks).inspect(|_| shard.0.forwarding.count(1))
}

/// The same for a call in a list. It may be handed back, so only [`count_listed`] counts it.
#[doc(hidden)]
pub fn admit_listed(shard: &Shard, bytes: usize) -> Result<Permit, Refusal> {
    permit(shard, bytes, false)
}

/// Counts calls of a list that have their answers now.
#[doc(hidden)]
pub fn count_listed(
    shard: &Shard,
    is_write: bool,
    calls: usize,
    begun: Instant,
    refusal: Option<&Refusal>,
) {
    let kind = if is_write { CallKind::RawWrite } else { CallKind::RawGet };
    shard.0.forwarding.count(calls);
    shard.0.metrics.called_together(kind, calls, begun, refusal, Waits::default());
}

/// Starts a task, and runs it at once until it first waits. So what it sends leaves before anything
/// that the caller sends later.
#[doc(hidden)]
pub fn spawn_in_order<T: 'static>(work: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let mut work: LocalBoxFuture<'static, T> = boxed(|| work);
    let result = work.as_mut().now_or_never();
    spawn(async move {
        match result {
            Some(result) => result,
            None => work.await,
        }
    })
}

fn permit(shard: &Shard, bytes: usize, has_locks: bool) -> Result<Permit, Refusal> {
    if shard.0.forwarding.is_closed.get() {
        return Err(Refusal::ShuttingDown);
    }
    let admitted = shard
        .0
        .forwarding
        .admission
        .admit_within(bytes.min(bytes_max(shard)), 1 + usize::from(has_locks));
    let admitted = admitted.ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })?;
    shard.0.regions.roster().work().count_passed_on();
    Ok(Permit { _admitted: admitted, _under_way: shard.0.calls_of_others.enter() })
}

/// Whether the store trusts no clock for the freshness of reads.
#[doc(hidden)]
pub fn has_quorum_reads(shard: &Shard) -> bool {
    shard.0.regions.roster().has_quorum_reads()
}

/// Whether forwarded calls take more than half of their room.
#[doc(hidden)]
pub fn is_half_full(shard: &Shard) -> bool {
    shard.0.forwarding.admission.is_half_full()
}

/// Refuses further forwarded calls on all cores, and waits for those in progress. They may need
/// regions that this core could not hand over, so it must still serve.
pub(crate) async fn close(shard: &Shard) {
    let close_core = async |shard: Shard| {
        shard.0.forwarding.is_closed.set(true);
        while shard.0.forwarding.admission.calls() > 0 {
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    };
    let close_all = async {
        close_core(shard.clone()).await;
        for core in shard.other_cores() {
            // A core that does not answer has stopped.
            let _ = shard.call_at_once(core, close_core).await;
        }
    };
    timeout(CLOSE_MAX, close_all).await;
}

/// Bytes of a core's forwarded calls at most.
pub fn bytes_max(shard: &Shard) -> usize {
    shard.0.forwarding.bytes_max
}

/// Waits until a connection has room for the answer to a forwarded read.
pub async fn room_for_answer(room: &AnswerRoom) -> TakenRoom {
    room.take(ANSWER_BYTES_EXPECTED).await
}

/// Lets a core forward calls. Without a forwarder it answers them with `notLeader`. A core keeps
/// its first one.
pub fn install(shard: &Shard, forwarder: Box<dyn Forwarder>) {
    shard.0.forwarding.forwarder.get_or_init(|| forwarder);
}

/// The forwarder, and the calls that it has in progress.
pub(crate) struct Forwarding {
    forwarder: OnceCell<Box<dyn Forwarder>>,
    /// Separate from that of the core's own calls. Otherwise two cores that are full of calls for
    /// each other would refuse them all.
    admission: Rc<Admission>,
    bytes_max: usize,
    is_closed: Cell<bool>,
    forwarded: Cell<u64>,
}

impl Forwarding {
    /// Forwarded calls get half the bytes of the core's own, because each is copied to a message.
    pub(crate) fn new(own: AdmissionLimits) -> Self {
        let bytes_max = own.bytes_max / 2;
        let admission = Admission::new(AdmissionLimits { bytes_max, ..own });
        let (forwarder, is_closed, count) = Default::default();
        Self { forwarder, admission, bytes_max, is_closed, forwarded: count }
    }

    fn count(&self, calls: usize) {
        self.forwarded.update(|count| count + calls as u64);
    }

    pub(crate) fn forwarder(&self) -> Option<&(dyn Forwarder + 'static)> {
        self.forwarder.get().map(Box::as_ref)
    }

    /// How many calls were forwarded since the core began.
    pub(crate) fn forwarded(&self) -> u64 {
        self.forwarded.get()
    }
}
