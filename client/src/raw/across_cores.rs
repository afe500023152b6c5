//! One call for the cores of a store.
//!
//! Calls share a packet only if they share a connection, and each core has its own. With many cores
//! and a few calls in flight for each, nearly every call would be a packet. So a batch that leaves
//! takes the open batches for the store's other cores along, and its core passes them on.
//!
//! A slow core must not hold up the calls for other cores:
//!
//! - The store skips a get that is not ready in time, and gives a ticket for such a write. While
//!   that part goes on alone, its core is *behind*, and the core's batches travel alone.
//! - A core gets no such call while it has another one, so a core that stalls holds one at most.
//!   When that call is overdue, the core is behind, and the gets go to their own cores. The writes
//!   must wait, because they may be done.
//!
//! Batches with only a few parts travel alone. When the store is the limit, turns are short, and a
//! shared call would cost it a message between cores for nearly each part.

use super::RawClient;
use super::core_batch::CoreBatch;
use crate::call::{Destination, Kind};
use pinion_capnp::raw::OperationBatch;
use pinion_runtime::{Instant, now};
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, StoreId};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// With fewer cores, a shared call would save few packets.
const CORES_MIN: usize = 8;
/// Parts of a shared call at least, and at least one for each core. A shorter one saves too few
/// packets to pay for the messages between cores, and for the time that they take.
const PARTS_MIN: usize = 64;
/// With more calls in flight for each core, each connection fills its own packets.
const CALLS_PER_CORE_MAX: usize = 24;
/// Mean bytes of the keys and values of a batch that travels along. More nearly fill a packet.
const OPERATION_BYTES_MAX: usize = 1200;
/// A get leaves its shared call after so long, and twice the time of the last one. It is longer
/// than the store's wait for a slow core.
const WAIT_MIN: Duration = Duration::from_millis(30);

/// The calls that a pool's connections have in flight, for each store of many cores.
#[derive(Default)]
pub(crate) struct AcrossCores(RefCell<SmallMap<StoreId, Rc<Store>>>);

struct Store {
    cores: Vec<Core>,
    parts_in_flight: Cell<usize>,
    /// How long the last shared call of gets took.
    took: Cell<Duration>,
}

#[derive(Default)]
struct Core {
    /// While the core has a shared call: when that is overdue.
    overdue_at: Cell<Option<Instant>>,
    /// Each of the core's parts that a shared call has left unfinished has a clone.
    unfinished: Rc<()>,
}

/// A call to a store of many cores, until this is dropped.
pub(super) struct InFlight {
    store: Rc<Store>,
    to: Destination,
    parts: usize,
    left_at: Instant,
    is_shared: bool,
}

impl RawClient {
    /// Adds the open batches for other cores to the one that leaves, if that pays. `None` if the
    /// store has few cores.
    pub(super) fn take_along(
        &self,
        to: Destination,
        batches: &mut Vec<(CoreId, CoreBatch)>,
    ) -> Option<InFlight> {
        let store = self.store_of_many_cores(to.store)?;
        let time = now();
        let may_join = |other: Destination, batch: &CoreBatch| {
            let operations = batch.operations.operations();
            other == Destination { core: other.core, ..to }
                && operations.size_bytes() <= operations.len() * OPERATION_BYTES_MAX
                && store.core(other.core).is_some_and(|core| !core.is_behind(time))
        };
        let first = &batches[0].1;
        let mut parts = first.operations.len();
        let mut room = first.bytes_max - first.operations.message_bytes();
        // A core has one shared call at most, so a core that stalls holds up few parts.
        let is_free = store.core(to.core).is_some_and(|core| core.overdue_at.get().is_none());
        if is_free && may_join(to, first) {
            let mut open = parts;
            let mut joining = parts;
            self.calls.batcher().for_each(|other, batch: &CoreBatch| {
                open += if other.store == to.store { batch.operations.len() } else { 0 };
                joining += if may_join(other, batch) { batch.operations.len() } else { 0 };
            });
            let fitting =
                if to.kind == Kind::Gets { self.inner.recent_sizes.gets_max() } else { usize::MAX };
            let wanted = store.parts_of_call(open, joining, fitting);
            while let Some((other, batch)) =
                self.calls.batcher().take(|other, batch: &CoreBatch| {
                    let more = batch.operations.len();
                    // Batches join whole, so the call ends at the length that is nearest to
                    // `wanted`.
                    parts + more / 2 < wanted
                        && parts + more <= OperationBatch::COUNT_MAX
                        && batch.operations.message_bytes() <= room
                        && may_join(other, batch)
                })
            {
                parts += batch.operations.len();
                room -= batch.operations.message_bytes();
                batches.push((other.core, batch));
            }
        }
        let is_shared = batches.len() > 1;
        if let Some(core) = store.core(to.core).filter(|_| is_shared) {
            core.overdue_at.set(Some(time + WAIT_MIN + 2 * store.took.get()));
        }
        store.parts_in_flight.update(|all| all + parts);
        Some(InFlight { store, to, parts, left_at: time, is_shared })
    }

    fn store_of_many_cores(&self, id: StoreId) -> Option<Rc<Store>> {
        let cores = self.router().store_list().cores_addressed(id);
        if cores < CORES_MIN {
            return None;
        }
        let mut all = self.inner.across_cores.0.borrow_mut();
        let store = all.entry(id).or_insert_with(|| Store::new(cores));
        if store.cores.len() != cores {
            *store = Store::new(cores);
        }
        Some(store.clone())
    }
}

impl Store {
    fn new(cores: usize) -> Rc<Self> {
        Rc::new(Self {
            cores: std::iter::repeat_with(Core::default).take(cores).collect(),
            parts_in_flight: Cell::default(),
            took: Cell::default(),
        })
    }

    fn core(&self, id: CoreId) -> Option<&Core> {
        self.cores.get(usize::from(id.0))
    }

    /// About how many parts a shared call should have; 0 if none would pay. Of the `open` parts for
    /// this store, `joining` could join it. The answer has room for `fitting`.
    fn parts_of_call(&self, open: usize, joining: usize, fitting: usize) -> usize {
        let least = PARTS_MIN.max(self.cores.len());
        let most = fitting.min(OperationBatch::COUNT_MAX);
        let is_deep = self.parts_in_flight.get() + open > CALLS_PER_CORE_MAX * self.cores.len();
        if is_deep || joining.min(most) < least {
            return 0;
        }
        // The calls of a turn have equal lengths, so that the last one is not too short.
        joining.div_ceil(joining.div_ceil(most)).max(least)
    }
}

impl Core {
    /// Whether its parts would probably hold up a shared call.
    fn is_behind(&self, time: Instant) -> bool {
        Rc::strong_count(&self.unfinished) > 1 || self.overdue_at.get().is_some_and(|it| it < time)
    }
}

impl InFlight {
    /// When the gets for other cores leave the call.
    pub(super) fn gets_leave_at(&self) -> Option<Instant> {
        let core = self.store.core(self.to.core)?;
        core.overdue_at.get().filter(|_| self.is_shared && self.to.kind == Kind::Gets)
    }

    /// Notes that a part for a core is unfinished, until the result is dropped.
    pub(super) fn fall_behind(&self, core: CoreId) -> Option<Rc<()>> {
        Some(self.store.core(core).filter(|_| self.is_shared)?.unfinished.clone())
    }

    /// Notes the answer to gets.
    pub(super) fn note_answer(&self) {
        if self.is_shared {
            self.store.took.set(self.left_at.elapsed());
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.store.parts_in_flight.update(|all| all - self.parts);
        if let Some(core) = self.store.core(self.to.core).filter(|_| self.is_shared) {
            core.overdue_at.set(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_of_a_shared_call_follows_the_depth_and_the_size_of_values() {
        let store = Store::new(32);
        let parts = |open, fitting| store.parts_of_call(open, open, fitting);
        assert_eq!([63, 769].map(|open| parts(open, 327)), [0, 0]);
        assert_eq!(parts(256, 327), 256);
        assert_eq!(parts(400, 327), 200);
        assert_eq!(parts(100, 81), 64);
        assert_eq!(parts(256, 32), 0);
        store.parts_in_flight.set(600);
        assert_eq!([168, 169].map(|open| parts(open, 327)), [168, 0]);
    }
}
