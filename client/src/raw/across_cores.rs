//! One list for the cores of a store (decision 0085).
//!
//! Calls share a packet only if they share a connection, and each core has its own. With many cores
//! and a few calls in flight for each, nearly every call would be a packet. So the first get of a
//! turn goes to its own core, and the other gets of that turn join its shared call, whichever cores
//! lead their keys. The first core passes them on. Small writes do the same in another list. A list
//! that stays short is not sent, and its calls go to their own cores in the same turn.
//!
//! A slow core must not hold up the calls for other cores:
//!
//! - The store skips a get that is not ready in time, and gives a ticket for such a write. While
//!   that call goes on alone, its core is *behind*, and the core's calls join no list.
//! - A core gets no list while it has another one, so a core that stalls holds one list at most.
//!   When that list is overdue, the core is behind, and the list's gets go to their own cores. Its
//!   writes must wait, because they may be done.

use crate::cache::Entry;
use crate::cluster::Cluster;
use pinion_capnp::client::PartReply;
use pinion_capnp::raw::OperationBatch;
use pinion_capnp::{Client as Connection, ClientError, RawCall, RawReply, RawRequest};
use pinion_runtime::{DeadlineTimer, Instant, compiled_once, now};
use pinion_types::StoreId;
use pinion_types::small_map::SmallMap;
use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// A store with fewer cores gets no lists, because they would save few packets.
const CORES_MIN: usize = 8;
/// Parts of a list at least, and at least one for each core. A shorter list saves too few packets
/// to pay for the messages between cores, and for the time that they take.
const PARTS_MIN: usize = 64;
/// With more calls in flight for each core, each connection fills its own packets.
const CALLS_PER_CORE_MAX: usize = 24;
/// Bytes of a value that is put in a list. A larger one nearly fills a packet.
const VALUE_BYTES_MAX: usize = 1 << 10;
/// Bytes of the values that a list of gets expects. The store has room for twice as many.
const LIST_VALUES_BYTES_MAX: usize = 32 << 10;
/// The mean size of values is that of about so many gets.
const MEAN_OF_GETS: usize = 64;
/// A get leaves its list after so long, and twice the time of the last list. It is longer than the
/// store's wait for a slow core.
const LIST_WAIT_MIN: Duration = Duration::from_millis(30);

/// The calls that a pool's connections have in flight, for each store of many cores.
#[derive(Default)]
pub(crate) struct AcrossCores(RefCell<SmallMap<StoreId, Rc<Store>>>);

/// The core that leads the key of a call, in a store of many cores.
pub(crate) struct Place {
    store: Rc<Store>,
    core: usize,
}

struct Store {
    cores: Vec<Core>,
    depth: Depth,
    /// The newest list of gets, and that of writes.
    newest: [RefCell<Weak<List>>; 2],
    /// [`MEAN_OF_GETS`] times the mean size of a value.
    values_bytes: Cell<usize>,
    /// How long the last list of gets took.
    list_took: Cell<Duration>,
}

#[derive(Default)]
struct Core {
    /// The last list that the core has got.
    list: RefCell<Weak<List>>,
    /// Calls for the core's keys that have left their lists unfinished.
    unfinished: Cell<usize>,
}

/// A shared call with parts for any cores. It lives while a part waits for its answer.
struct List {
    core: usize,
    connection: Connection,
    /// The number that the connection has for the call.
    number: u64,
    /// The numbers of parts with which it is sent.
    parts: RangeInclusive<usize>,
    joined: Cell<usize>,
    /// The first caller starts its next call before the last one has seen the answer.
    is_answered: Cell<bool>,
    begun: Instant,
    /// When the gets of other cores leave it.
    overdue_at: Instant,
}

impl Cluster {
    /// Whether so many operations for a region's core should have a call to themselves. In a store
    /// of many cores, a few share more in a list for all cores.
    pub(crate) fn is_worth_a_call(&self, entry: &Entry, operations: usize) -> bool {
        operations > CALLS_PER_CORE_MAX
            || (operations > 1 && self.place_among_cores(entry).is_none())
    }

    /// `None` if the region's leader is unknown, or its store has few cores.
    pub(crate) fn place_among_cores(&self, entry: &Entry) -> Option<Place> {
        let (id, stores) = (entry.leader()?, self.known.stores.borrow());
        let cores = stores.cores_addressed(id);
        if cores < CORES_MIN {
            return None;
        }
        let mut all = self.pool.across_cores.0.borrow_mut();
        let store = all.entry(id).or_insert_with(|| Store::new(cores));
        if store.cores.len() != cores {
            *store = Store::new(cores);
        }
        let core = usize::from(stores.core_of(id, entry.region.id).0);
        (core < cores).then(|| Place { store: store.clone(), core })
    }
}

impl Place {
    /// Makes the call in a list, or else on `own`, the connection to its own core.
    pub(crate) async fn call(
        &self,
        own: &Connection,
        request: &RawRequest,
        timer: &DeadlineTimer,
    ) -> Result<RawReply, ClientError> {
        let _in_flight = self.store.depth.enter(self.store.deep_calls_min());
        let reply = match self.call_in_list(own, request, timer).await? {
            Some(reply) => reply,
            None => own.call_shared(request).await?,
        };
        if let RawReply::Value(value) = &reply {
            self.store.note_value(value.as_deref().map_or(0, <[u8]>::len));
        }
        Ok(reply)
    }

    /// `None` if the call was not sent.
    async fn call_in_list(
        &self,
        own: &Connection,
        request: &RawRequest,
        timer: &DeadlineTimer,
    ) -> Result<Option<RawReply>, ClientError> {
        let Some(list) = self.join_list(own, &request.call) else { return Ok(None) };
        match self.wait_in(&list, request, timer).await? {
            PartReply::Finished(reply) => Ok(Some(reply)),
            PartReply::Unsent => Ok(None),
            unfinished => self.finish_alone(list, unfinished, own, request).await.map(Some),
        }
    }

    /// The list that this turn has begun, or a new one on the call's own core.
    fn join_list(&self, own: &Connection, call: &RawCall) -> Option<Rc<List>> {
        let (store, core) = (&self.store, &self.store.cores[self.core]);
        if !may_join(call) || core.is_behind() {
            return None;
        }
        let is_write = call.is_write();
        let mut newest = store.newest[usize::from(is_write)].borrow_mut();
        if let Some(list) = newest.upgrade().filter(|list| list.has_room(is_write)) {
            list.joined.update(|joined| joined + 1);
            return Some(list);
        }
        if core.unanswered_list().is_some() {
            return None;
        }
        let list = Rc::new(List {
            core: self.core,
            parts: store.list_parts(is_write)?,
            number: own.unsent_call(is_write)?,
            connection: own.clone(),
            joined: Cell::new(1),
            is_answered: Cell::new(false),
            begun: now(),
            overdue_at: now() + LIST_WAIT_MIN + 2 * store.list_took.get(),
        });
        *newest = Rc::downgrade(&list);
        core.list.replace(newest.clone());
        Some(list)
    }

    /// Waits for the list's answer. If another core's list fails, a call that has changed nothing
    /// counts as skipped: the failure may be that core's alone.
    async fn wait_in(
        &self,
        list: &List,
        request: &RawRequest,
        timer: &DeadlineTimer,
    ) -> Result<PartReply, ClientError> {
        let (is_own, is_write) = (list.core == self.core, request.call.is_write());
        let part = list.connection.call_as_part(request, list.parts.clone());
        let reply = if is_own || is_write {
            part.await
        } else {
            timer.until(list.overdue_at, part).await.unwrap_or(Ok(PartReply::Skipped))
        };
        let is_finished = matches!(reply, Ok(PartReply::Finished(_)));
        if is_finished && !list.is_answered.replace(true) && !is_write {
            self.store.list_took.set(list.begun.elapsed());
        }
        match reply {
            Err(error) if is_own || (is_write && error.may_be_done()) => Err(error),
            Err(_) => Ok(PartReply::Skipped),
            reply => reply,
        }
    }

    /// Ends a call that its list has left pending or skipped.
    #[compiled_once(?Send)]
    async fn finish_alone(
        &self,
        list: Rc<List>,
        unfinished: PartReply,
        own: &Connection,
        request: &RawRequest,
    ) -> Result<RawReply, ClientError> {
        let _unfinished = Counted::new(&self.store.cores[self.core].unfinished);
        let connection = list.connection.clone();
        // The list's core may take the next list.
        drop(list);
        if let PartReply::Pending(ticket) = unfinished
            && let Some(reply) = connection.finish_part(ticket).await?
        {
            return Ok(reply);
        }
        own.call(request).await
    }
}

impl Store {
    fn new(cores: usize) -> Rc<Self> {
        Rc::new(Self {
            cores: std::iter::repeat_with(Core::default).take(cores).collect(),
            depth: Depth::default(),
            newest: Default::default(),
            values_bytes: Cell::default(),
            list_took: Cell::default(),
        })
    }

    /// From so many calls in flight on, each goes to its own core.
    fn deep_calls_min(&self) -> usize {
        CALLS_PER_CORE_MAX * self.cores.len() + 1
    }

    /// The numbers of parts with which a new list is sent. `None` if no list would pay.
    fn list_parts(&self, is_write: bool) -> Option<RangeInclusive<usize>> {
        let (depth, least) = (self.depth.recent(), PARTS_MIN.max(self.cores.len()));
        let value_bytes = if is_write { 0 } else { self.mean_value_bytes() };
        let most = OperationBatch::COUNT_MAX.min(LIST_VALUES_BYTES_MAX / value_bytes.max(1));
        if most < least || !(least..self.deep_calls_min()).contains(&depth) {
            return None;
        }
        // The lists of a turn have equal lengths, so that the last one is not too short.
        let equal = depth.div_ceil(depth.div_ceil(most));
        Some(least..=if depth > most { equal.max(least) } else { most })
    }

    fn mean_value_bytes(&self) -> usize {
        self.values_bytes.get() / MEAN_OF_GETS
    }

    fn note_value(&self, bytes: usize) {
        self.values_bytes.set(self.values_bytes.get() - self.mean_value_bytes() + bytes);
    }
}

impl Core {
    /// Whether its calls would probably hold up a list.
    fn is_behind(&self) -> bool {
        self.unfinished.get() > 0 || self.unanswered_list().is_some_and(|it| it.overdue_at < now())
    }

    fn unanswered_list(&self) -> Option<Rc<List>> {
        self.list.borrow().upgrade().filter(|list| !list.is_answered.get())
    }
}

impl List {
    /// Whether it is unsent, and takes another part.
    fn has_room(&self, is_write: bool) -> bool {
        self.joined.get() < *self.parts.end()
            && self.connection.unsent_call(is_write) == Some(self.number)
    }
}

/// Whether the call is a get, a delete, or a small put.
fn may_join(call: &RawCall) -> bool {
    match call {
        RawCall::Get { .. } | RawCall::Delete { .. } => true,
        RawCall::Put { value, .. } => value.len() <= VALUE_BYTES_MAX,
        _ => false,
    }
}

/// The most calls that were in flight recently. A caller that starts many calls and waits for all
/// of them has none in flight when it starts the next ones, so the present number would mislead.
#[derive(Default)]
struct Depth {
    in_flight: Cell<usize>,
    /// The calls of the present window.
    calls: Cell<usize>,
    /// The most calls in flight in the present window, and in the one before.
    peak: Cell<usize>,
    earlier_peak: Cell<usize>,
}

impl Depth {
    /// Counts a call until the result is dropped. A window has `window_calls` calls.
    fn enter(&self, window_calls: usize) -> Counted<'_> {
        if self.calls.get() == window_calls {
            self.calls.set(0);
            self.earlier_peak.set(self.peak.take());
        }
        self.calls.update(|calls| calls + 1);
        let counted = Counted::new(&self.in_flight);
        self.peak.update(|peak| peak.max(self.in_flight.get()));
        counted
    }

    fn recent(&self) -> usize {
        self.peak.get().max(self.earlier_peak.get())
    }
}

/// Adds one to a count while it lives.
struct Counted<'a>(&'a Cell<usize>);

impl<'a> Counted<'a> {
    fn new(count: &'a Cell<usize>) -> Self {
        count.update(|count| count + 1);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_depth_of_a_burst_counts_for_up_to_two_windows() {
        let depth = Depth::default();
        drop([(); 10].map(|()| depth.enter(10)));
        let after_a_lone_call = |()| {
            drop(depth.enter(10));
            depth.recent()
        };
        assert_eq!([(); 10].map(after_a_lone_call), [10; 10]);
        assert_eq!(after_a_lone_call(()), 1);
    }

    #[test]
    fn the_length_of_a_list_follows_the_depth_and_the_size_of_values() {
        let parts = |depth, value_bytes, is_write| {
            let store = Store::new(32);
            store.depth.peak.set(depth);
            (0..1000).for_each(|_| store.note_value(value_bytes));
            store.list_parts(is_write)
        };
        assert_eq!([63, 769].map(|depth| parts(depth, 100, false)), [None, None]);
        assert_eq!(parts(256, 100, false), Some(64..=327));
        assert_eq!(parts(400, 100, false), Some(64..=200));
        assert_eq!(parts(100, 400, false), Some(64..=64));
        assert_eq!(parts(256, 1000, false), None);
        assert_eq!(parts(256, 1000, true), Some(64..=1024));
    }
}
