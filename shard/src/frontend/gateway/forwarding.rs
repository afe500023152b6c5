//! Admission control for forwarded calls, and their counts.

use crate::core::admission::{Admission, Admitted};
use crate::core::metrics::CallKind;
use crate::core::waits::Waits;
use crate::core::{Core, RETRY_AFTER};
use crate::frontend::gateway::Gateway;
use crate::options::AdmissionLimits;
use pinion_capnp::Refusal;
use pinion_capnp_server::PointRequests;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, SemaphorePermit};
use pinion_types::{RegionId, StoreId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How long a store that stops goes on serving its own forwarded calls, and how often it looks.
const CLOSE_MAX: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// A forwarded call in progress, until this is dropped. A core that stops waits for it.
pub(crate) struct ForwardPermit {
    /// Among all forwarded calls, and among those of its class.
    admitted: Admitted,
    in_class: Admitted,
    class: Rc<Admission>,
    _under_way: SemaphorePermit,
}

/// What a forwarded call waits for. When the forwarded calls are at their bound, a class with less
/// than half of it may still exceed it, up to twice. So stuck calls keep no others out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub(crate) enum WaitsFor {
    /// The leader of its first key, if that is known.
    Leader(Option<StoreId>),
    /// Budget for its answer.
    Budget,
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

impl ForwardPermit {
    /// Admits a call that [`count`] or [`count_batched`] counts.
    pub(crate) fn new(
        gateway: &Gateway,
        bytes: usize,
        waits_for: WaitsFor,
    ) -> Result<Self, Refusal> {
        let forwarding = &gateway.forwarding;
        if forwarding.is_closed.get() {
            return Err(Refusal::ShuttingDown);
        }
        let bytes = bytes.min(bytes_max(gateway));
        let class = forwarding.class(waits_for);
        let times = bound_times(&class, waits_for == WaitsFor::Urgent);
        let admitted = forwarding.admission.admit_within(bytes, times);
        let both = admitted.and_then(|it| Some((it, class.admit_within(bytes, usize::MAX)?)));
        let (admitted, in_class) = both.ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })?;
        gateway.core.regions().roster().work().count_passed_on();
        Ok(Self { admitted, in_class, class, _under_way: gateway.calls.enter() })
    }

    /// Admits a further call of the same class.
    #[inline]
    pub(crate) fn add(&self, gateway: &Gateway, bytes: usize) -> bool {
        let is_admitted = !gateway.forwarding.is_closed.get()
            && gateway.forwarding.admission.add(
                &self.admitted,
                bytes,
                bound_times(&self.class, false),
            )
            && self.class.add(&self.in_class, bytes, usize::MAX);
        if is_admitted {
            gateway.core.regions().roster().work().count_passed_on();
        }
        is_admitted
    }

    /// Gives one of the calls, of `bytes`, a permit of its own.
    #[must_use]
    pub(crate) fn split_off(&self, gateway: &Gateway, bytes: usize) -> Self {
        Self {
            admitted: self.admitted.split_off(bytes),
            in_class: self.in_class.split_off(bytes),
            class: self.class.clone(),
            _under_way: gateway.calls.enter(),
        }
    }
}

/// Admits a forwarded call of `bytes`. One of any size is admitted if it is alone.
pub(crate) fn admit(gateway: &Gateway, bytes: usize) -> Result<ForwardPermit, Refusal> {
    admit_step(gateway, bytes, false)
}

/// The same for a step of a transaction. Lock holders get twice the admission limit, because their
/// waiters may have used it up.
pub(crate) fn admit_step(
    gateway: &Gateway,
    bytes: usize,
    has_locks: bool,
) -> Result<ForwardPermit, Refusal> {
    let waits_for = if has_locks { WaitsFor::Urgent } else { WaitsFor::Other };
    ForwardPermit::new(gateway, bytes, waits_for).inspect(|_| count(gateway))
}

/// Counts a forwarded call.
pub(crate) fn count(gateway: &Gateway) {
    gateway.forwarding.count(1);
}

/// Counts so many calls of a batch that have their answers now.
pub(crate) fn count_batched(
    gateway: &Gateway,
    is_write: bool,
    (batch, calls): (&PointRequests, usize),
    begun: Instant,
    refusal: Option<&Refusal>,
) {
    let kind = if is_write { CallKind::RawWrite } else { CallKind::RawGet };
    gateway.forwarding.count(calls);
    let waits = Waits::forwarded(batch.context(0).region).by(batch.caller_id(0));
    gateway.core.metrics().called_together(kind, calls, begun, refusal, waits);
}

/// Notes that the raw call that is being polled was forwarded to this region.
pub(crate) fn note_region(core: &Core, region: RegionId) {
    core.metrics().is_forwarded_to(region);
}

/// Bytes that the core's connections may hold, once it accepts any.
pub(crate) fn connections_bytes_max(gateway: &Gateway) -> usize {
    gateway.calls.pool().map_or(0, |pool| pool.bytes_max())
}

/// Whether the store trusts no clock for the freshness of reads.
pub(crate) fn has_quorum_reads(core: &Core) -> bool {
    core.regions().roster().has_quorum_reads()
}

/// Whether forwarded calls take more than half of their admission limit.
pub(crate) fn is_half_full(gateway: &Gateway) -> bool {
    gateway.forwarding.admission.is_half_full()
}

impl Gateway {
    /// Refuses further forwarded calls on all cores, and waits for those in progress. They may need
    /// regions that this core could not hand over, so it must still serve.
    pub(crate) async fn close(&self) {
        let close_core = async |gateway: Self| {
            gateway.forwarding.is_closed.set(true);
            while gateway.forwarding.admission.calls() > 0 {
                pinion_runtime::sleep(LOOK_EVERY).await;
            }
        };
        let close_all = async {
            close_core(self.clone()).await;
            for core in self.core.other_cores() {
                // A core that does not answer has stopped.
                let _ = self.core.call_at_once(core, close_core).await;
            }
        };
        timeout(CLOSE_MAX, close_all).await;
    }
}

/// Bytes of a core's forwarded calls at most.
pub(crate) fn bytes_max(gateway: &Gateway) -> usize {
    gateway.forwarding.admission.limits().bytes_max
}

/// The calls that the gateway has in progress.
pub(crate) struct Forwarding {
    /// Separate from that of the core's own calls. Otherwise two cores that are full of calls for
    /// each other would refuse them all.
    admission: Admission,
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
            admission: Admission::new(forwarded_limits(own)),
            classes: RefCell::default(),
            is_closed: Cell::new(false),
            forwarded: Cell::new(0),
        }
    }

    /// Follows a change of the core's own bounds.
    pub(crate) fn set_limits(&self, own: AdmissionLimits) {
        for admission in self.classes.borrow().values().map(Rc::as_ref).chain([&self.admission]) {
            admission.set_limits(forwarded_limits(own));
        }
    }

    fn class(&self, waits_for: WaitsFor) -> Rc<Admission> {
        let mut classes = self.classes.borrow_mut();
        let new = || Rc::new(Admission::new(self.admission.limits()));
        classes.entry(waits_for).or_insert_with(new).clone()
    }

    fn count(&self, calls: usize) {
        self.forwarded.update(|count| count + calls as u64);
    }

    /// How many calls were forwarded since the core began.
    pub(crate) fn forwarded(&self) -> u64 {
        self.forwarded.get()
    }
}
