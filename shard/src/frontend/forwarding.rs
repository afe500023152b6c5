//! A core's means to pass calls on to the leaders of their regions.

use crate::core::Shard;
use crate::core::admission::{Admission, Admitted};
use crate::core::metrics::CallKind;
use crate::core::propose::RETRY_AFTER;
use crate::core::waits::Waits;
use crate::frontend::gateway::Gateway;
use crate::options::AdmissionLimits;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::server::PlainCalls;
use pinion_capnp::{Limits, Refusal};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, JoinHandle, SemaphorePermit, boxed, spawn};
use pinion_types::{RegionId, StoreId};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How long a store that stops goes on serving its own forwarded calls, and how often it looks.
const CLOSE_MAX: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// A forwarded call in progress, until this is dropped. A core that stops waits for it.
pub struct Permit {
    /// Among all forwarded calls, and among those of its class.
    admitted: Admitted,
    in_class: Admitted,
    class: Rc<Admission>,
    _under_way: SemaphorePermit,
}

/// What a forwarded call waits for. When the forwarded calls are at their bound, a class with less
/// than half of it may still exceed it, up to twice. So stuck calls keep no others out.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WaitsFor {
    /// The leader of its first key, if that is known.
    Leader(Option<StoreId>),
    /// Room for its answer.
    Room,
    /// Other calls may wait for this one: it keeps a lease, or its transaction has locks. It may
    /// exceed the bound further than they do.
    Urgent,
    /// Anything else.
    Other,
}

/// How many times their bound the forwarded calls may be when one of a class is admitted.
fn bound_times(class: &Admission, is_urgent: bool) -> usize {
    1 + usize::from(class.is_below_half()) + usize::from(is_urgent)
}

#[doc(hidden)]
impl Permit {
    /// Admits a call that [`count`] or [`count_listed`] counts.
    pub fn new(shard: &Shard, bytes: usize, waits_for: WaitsFor) -> Result<Self, Refusal> {
        let forwarding = &shard.0.forwarding;
        if forwarding.is_closed.get() {
            return Err(Refusal::ShuttingDown);
        }
        let bytes = bytes.min(bytes_max(shard));
        let class = forwarding.class(waits_for);
        let times = bound_times(&class, waits_for == WaitsFor::Urgent);
        let admitted = forwarding.admission.admit_within(bytes, times);
        let both = admitted.and_then(|it| Some((it, class.admit_within(bytes, usize::MAX)?)));
        let (admitted, in_class) = both.ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })?;
        shard.0.regions.roster().work().count_passed_on();
        Ok(Self { admitted, in_class, class, _under_way: shard.0.calls_of_others.enter() })
    }

    /// Admits a further call of the same class.
    #[inline]
    pub fn add(&mut self, shard: &Shard, bytes: usize) -> bool {
        let is_admitted = !shard.0.forwarding.is_closed.get()
            && self.admitted.add(bytes, bound_times(&self.class, false))
            && self.in_class.add(bytes, usize::MAX);
        if is_admitted {
            shard.0.regions.roster().work().count_passed_on();
        }
        is_admitted
    }

    /// Gives one of the calls, of `bytes`, a permit of its own.
    #[must_use]
    pub fn split_off(&mut self, shard: &Shard, bytes: usize) -> Self {
        Self {
            admitted: self.admitted.split_off(bytes),
            in_class: self.in_class.split_off(bytes),
            class: self.class.clone(),
            _under_way: shard.0.calls_of_others.enter(),
        }
    }
}

/// Admits a forwarded call of `bytes`. One of any size is admitted if it is alone.
pub fn admit(shard: &Shard, bytes: usize) -> Result<Permit, Refusal> {
    admit_step(shard, bytes, false)
}

/// The same for a step of a transaction. The owners of locks have as much room again, because their
/// waiters may have taken all.
#[doc(hidden)]
pub fn admit_step(shard: &Shard, bytes: usize, has_locks: bool) -> Result<Permit, Refusal> {
    let waits_for = if has_locks { WaitsFor::Urgent } else { WaitsFor::Other };
    Permit::new(shard, bytes, waits_for).inspect(|_| count(shard))
}

/// Counts a forwarded call.
#[doc(hidden)]
pub fn count(shard: &Shard) {
    shard.0.forwarding.count(1);
}

/// Counts so many calls of a list that have their answers now.
#[doc(hidden)]
pub fn count_listed(
    shard: &Shard,
    is_write: bool,
    (list, calls): (&PlainCalls, usize),
    begun: Instant,
    refusal: Option<&Refusal>,
) {
    let kind = if is_write { CallKind::RawWrite } else { CallKind::RawGet };
    shard.0.forwarding.count(calls);
    let waits = Waits::forwarded(list.context(0).region).by(list.caller_id(0));
    shard.0.metrics.called_together(kind, calls, begun, refusal, waits);
}

/// Notes that the raw call that is being polled was forwarded to this region.
#[doc(hidden)]
pub fn note_region(shard: &Shard, region: RegionId) {
    shard.0.metrics.is_forwarded_to(region);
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

/// Bytes that the core's connections may hold, once it accepts any.
#[doc(hidden)]
pub fn connections_bytes_max(shard: &Shard) -> usize {
    shard.0.connections.pool.get().map_or(0, |pool| pool.bytes_max())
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
    shard.0.forwarding.admission.limits().bytes_max
}

/// The gateway, and the calls that it has in progress.
pub(crate) struct Forwarding {
    gateway: OnceCell<Gateway>,
    /// Separate from that of the core's own calls. Otherwise two cores that are full of calls for
    /// each other would refuse them all.
    admission: Rc<Admission>,
    classes: RefCell<BTreeMap<WaitsFor, Rc<Admission>>>,
    is_closed: Cell<bool>,
    forwarded: Cell<u64>,
}

/// Forwarded calls get half the bytes of the core's own, because each is copied to a message.
fn forwarded_limits(own: AdmissionLimits) -> AdmissionLimits {
    AdmissionLimits { bytes_max: own.bytes_max / 2, ..own }
}

impl Forwarding {
    pub(crate) fn new(own: AdmissionLimits) -> Self {
        Self {
            gateway: OnceCell::new(),
            admission: Admission::new(forwarded_limits(own)),
            classes: RefCell::default(),
            is_closed: Cell::new(false),
            forwarded: Cell::new(0),
        }
    }

    /// Follows a change of the core's own bounds.
    pub(crate) fn set_limits(&self, own: AdmissionLimits) {
        for admission in self.classes.borrow().values().chain([&self.admission]) {
            admission.set_limits(forwarded_limits(own));
        }
    }

    fn class(&self, waits_for: WaitsFor) -> Rc<Admission> {
        let mut classes = self.classes.borrow_mut();
        classes.entry(waits_for).or_insert_with(|| Admission::new(self.admission.limits())).clone()
    }

    pub(crate) fn answer_bytes(&self) -> usize {
        self.gateway().map_or(0, Gateway::answer_bytes)
    }

    fn count(&self, calls: usize) {
        self.forwarded.update(|count| count + calls as u64);
    }

    /// Lets the core forward calls. Until then it answers them with `notLeader`.
    pub(crate) fn start(&self, limits: &Limits) {
        self.gateway.get_or_init(|| Gateway::new(limits));
    }

    pub(crate) fn gateway(&self) -> Option<&Gateway> {
        self.gateway.get()
    }

    /// How many calls were forwarded since the core began.
    pub(crate) fn forwarded(&self) -> u64 {
        self.forwarded.get()
    }
}
