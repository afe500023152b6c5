//! The connections of a core together: how much memory they hold, and which of them ends when the
//! pool is full.
//!
//! A single connection stays within its [`Limits`](pinion_capnp::Limits), but thousands of them
//! together can take more than the store has. So each tells the pool what it holds, and has an
//! [allowance](Membership::allowance) for its calls and answers, which shrinks as the pool fills.
//! Large messages and transactions wait for [grants]. Both also follow the core's [room].
//!
//! That leaves memory which no wait bounds, such as answers that nobody reads. When it fills the
//! pool, the connection that holds the most of it ends. When there is no descriptor for another
//! connection, one ends that has never called or has been silent for long.
//!
//! An evicted connection frees its memory in its next iteration, and the others let it go first. So
//! the pool exceeds its bound only until then, and only by what one connection took in one
//! iteration.

mod clients;
mod closed;
mod grants;
mod pace;
mod room;

pub(super) use grants::{Age, Grant, Grants, Rank, Request, STUCK_AFTER};
pub(super) use pace::Run;
pub use room::{Need, Room};

use super::admission::FairQueue;
use super::caller::Meter;
use super::{CallContext, CallerId, ConnectionError, HeldBack};
use closed::Closed;
use pinion_runtime::{Instant, now, wall_clock};
use room::CoreMemory;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

/// A connection that has never called keeps its slot for this long, whoever else wants it.
const INTRODUCTION: Duration = Duration::from_secs(1);
/// A connection that has called keeps its slot for this long after its last message.
const SILENCE_MAX: Duration = Duration::from_mins(1);
/// How long clients get to learn that the pool is closed: more than a round trip.
pub(super) const CLOSE_WAIT: Duration = Duration::from_millis(100);

/// Connections may fill one part in so many of the pool as they come.
const OPEN_PART: usize = 2;
/// Beyond that they share this part equally. The rest is for their buffers, and for the one call
/// and the one answer by which each may exceed its allowance.
const SHARED_PART: usize = 8;
/// The least allowance. Small calls still form groups within it.
const ALLOWANCE_BYTES_MIN: usize = 64 << 10;

/// The connections of one core.
pub struct Pool {
    bytes_max: usize,
    bytes: Cell<usize>,
    /// The part of them that grants bound.
    granted_bytes: Cell<usize>,
    /// The part of the pool that connections may fill as they come.
    open_bytes: Cell<usize>,
    core_memory: Rc<CoreMemory>,
    /// Stores have their own. A client's grant stays while its call is forwarded, so two cores
    /// could otherwise wait for each other.
    client_grants: Rc<Grants>,
    store_grants: Rc<Grants>,
    members: RefCell<BTreeMap<u64, Rc<Member>>>,
    closed: RefCell<Closed>,
    /// The number of the next connection. Numbers begin at the wall clock's microseconds, so those
    /// of an earlier start do not return.
    next: Cell<u64>,
    /// How many connections were evicted for their memory.
    evictions: Cell<u64>,
    /// The link that is not charged for a large message.
    exempt: Cell<Option<u64>>,
    traffic: Cell<Traffic>,
    held_back: Cell<HeldBack>,
    fair_queue: Rc<FairQueue>,
    /// When the running connection began its iteration.
    iteration_began: Cell<Instant>,
    /// The number of that connection, or 0 between iterations.
    running: Cell<u64>,
    is_closed: Cell<bool>,
    /// These replace the limits with which the connections have begun.
    limits: RefCell<Option<Rc<pinion_capnp::Limits>>>,
}

/// Bytes that the connections of a pool have carried, those that are closed too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes that came.
    pub received: u64,
    /// Bytes that went.
    pub sent: u64,
}

/// A connection, as the pool sees it.
struct Member {
    opened: Instant,
    /// When something last came. `None` if the connection has never called.
    called: Cell<Option<Instant>>,
    bytes: Cell<usize>,
    granted_bytes: Cell<usize>,
    /// Why the connection is to end.
    ends: Cell<Option<CloseReason>>,
    task: RefCell<Option<Waker>>,
    call_context: CallContext,
    meter: Meter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CloseReason {
    Crowded(Crowded),
    /// An administrator has closed the connection.
    Closed,
}

/// The shortage that ended a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Crowded {
    /// The connections held too much memory, and this one the most.
    #[error("the store's connections hold too much memory, and this one the most")]
    Memory,
    /// Another connection needed a file descriptor, and this one was silent.
    #[error("the store has too many connections, and this one was silent")]
    Descriptors,
}

impl Pool {
    /// A pool whose connections may hold `bytes_max` bytes together.
    pub fn new(bytes_max: usize) -> Rc<Self> {
        let core_memory = Rc::<CoreMemory>::default();
        Rc::new(Self {
            bytes_max,
            bytes: Cell::new(0),
            granted_bytes: Cell::new(0),
            open_bytes: Cell::new(bytes_max / OPEN_PART),
            client_grants: Grants::new(bytes_max, core_memory.clone()),
            store_grants: Grants::new(bytes_max, core_memory.clone()),
            core_memory,
            members: RefCell::default(),
            closed: RefCell::default(),
            next: Cell::new(0),
            evictions: Cell::new(0),
            exempt: Cell::new(None),
            traffic: Cell::default(),
            held_back: Cell::default(),
            fair_queue: Rc::default(),
            iteration_began: Cell::default(),
            running: Cell::new(0),
            is_closed: Cell::new(false),
            limits: RefCell::default(),
        })
    }

    /// The number of open connections.
    pub fn len(&self) -> usize {
        self.members.borrow().len()
    }

    /// Whether there is no connection.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The memory that the connections hold, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// The memory that the connections may hold, in bytes.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Lets new large messages wait until the core has room for them.
    pub fn ask_for_room(&self, make_room: impl Fn(Need) -> Room + 'static) {
        self.core_memory.set(make_room);
    }

    /// Notes whether the core is at its memory limit. Connections then get only their equal part of
    /// the pool for small calls.
    pub fn set_core_full(&self, is_full: bool) {
        self.open_bytes.set(if is_full { 0 } else { self.bytes_max / OPEN_PART });
    }

    /// Gives all open and later connections these limits.
    pub fn set_limits(&self, limits: pinion_capnp::Limits) {
        self.limits.replace(Some(Rc::new(limits)));
        self.members.borrow().values().filter_map(|it| it.task.take()).for_each(Waker::wake);
    }

    /// What the connections have carried.
    pub fn traffic(&self) -> Traffic {
        self.traffic.get()
    }

    /// Whether connections with calls wait for their round. The core may be idle meanwhile.
    pub fn has_waiting_connections(&self) -> bool {
        self.fair_queue.has_waiters()
    }

    /// The calls that users' limits have held back.
    pub fn held_back(&self) -> HeldBack {
        self.held_back.get()
    }

    /// When the connection that runs began its iteration. A call that has come in it needs no look
    /// at the clock of its own.
    pub fn iteration_began(&self) -> Instant {
        self.iteration_began.get()
    }

    /// Lets calls of low priority wait for the callers of all cores that have a clone of this.
    pub fn share_activity(&self, activity: super::Activity) {
        self.fair_queue.bursts.share(activity);
    }

    /// Whether a connection is still open that [`evict_one`](Self::evict_one) has named.
    pub fn has(&self, id: u64) -> bool {
        self.members.borrow().contains_key(&id)
    }

    /// Ends the connection that needs its slot the least, and returns its number. `None` if all
    /// have called lately or have just been opened.
    pub fn evict_one(&self) -> Option<u64> {
        let now = now();
        let members = self.members.borrow();
        let staying = members.iter().filter(|(_, member)| member.ends.get().is_none());
        let silent = staying.filter_map(|(id, member)| {
            let (since, stays) = match member.called.get() {
                None => (member.opened, INTRODUCTION),
                Some(called) => (called, SILENCE_MAX),
            };
            let is_over = now.since(since) >= stays;
            is_over.then_some((member.called.get().is_some(), since, *id))
        });
        let (.., least) = silent.min()?;
        members.get(&least)?.end(CloseReason::Crowded(Crowded::Descriptors));
        Some(least)
    }

    /// Ends each client's connection. Calls that are still under way get an exception. The client
    /// learns that its later calls were not executed, as from HTTP/2's GOAWAY. Takes 100 ms.
    pub async fn close(&self) {
        self.is_closed.set(true);
        self.fair_queue.bursts.end();
        let task = |member: &Rc<Member>| member.task.take();
        self.members.borrow().values().filter_map(task).for_each(Waker::wake);
        pinion_runtime::sleep(CLOSE_WAIT).await;
    }

    pub(super) fn join(self: &Rc<Self>, call_context: &CallContext) -> Membership {
        if self.next.get() == 0 {
            self.next.set(u64::try_from(wall_clock().as_micros()).unwrap_or(0).max(1));
        }
        let id = self.next.replace(self.next.get() + 1);
        call_context.presence().caller().set_id(CallerId { number: id, core: None });
        let member = Rc::new(Member {
            opened: now(),
            called: Cell::new(None),
            bytes: Cell::new(0),
            granted_bytes: Cell::new(0),
            ends: Cell::new(None),
            task: RefCell::default(),
            call_context: call_context.clone(),
            meter: Meter::default(),
        });
        self.members.borrow_mut().insert(id, member.clone());
        Membership { pool: self.clone(), id, member, evictions_seen: 0 }
    }

    /// Whether so many bytes are too many. Grants keep their own bound, so those that have more
    /// than their part take nothing from the others.
    fn is_too_much(&self, bytes: usize, granted_bytes: usize) -> bool {
        bytes - granted_bytes.saturating_sub(self.bytes_max / OPEN_PART) > self.bytes_max
    }

    /// Ends the connection that holds the most without a grant, if all together hold too much.
    fn check(&self) {
        let members = self.members.borrow();
        let staying = || members.values().filter(|member| member.ends.get().is_none());
        let staying_bytes: usize = staying().map(|member| member.bytes.get()).sum();
        let granted_bytes: usize = staying().map(|member| member.granted_bytes.get()).sum();
        if self.is_too_much(staying_bytes, granted_bytes)
            && let Some(largest) =
                staying().max_by_key(|it| it.bytes.get() - it.granted_bytes.get())
        {
            largest.end(CloseReason::Crowded(Crowded::Memory));
            self.evictions.set(self.evictions.get() + 1);
        }
    }
}

impl Member {
    fn end(&self, why: CloseReason) {
        self.ends.set(Some(why));
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }
}

/// A connection's slot in the pool, until it is dropped.
pub(super) struct Membership {
    pool: Rc<Pool>,
    id: u64,
    member: Rc<Member>,
    evictions_seen: u64,
}

impl Membership {
    /// Whether the connection has to queue behind an evicted one that still holds its memory.
    pub(super) fn yields_to_evicted(&mut self) -> bool {
        let evictions = self.pool.evictions.get();
        self.pool.bytes() > self.pool.bytes_max
            && std::mem::replace(&mut self.evictions_seen, evictions) != evictions
    }

    /// The bytes of calls in flight at which the connection stops reading for the pool's sake.
    pub(super) fn allowance(&self) -> usize {
        let Self { pool, member, .. } = self;
        let open = pool.open_bytes.get().saturating_sub(pool.bytes() - member.bytes.get());
        open.max(pool.bytes_max / SHARED_PART / pool.len()).max(ALLOWANCE_BYTES_MIN)
    }

    /// Whether the pool is too full for connections to keep spare buffers.
    pub(super) fn is_pool_tight(&self) -> bool {
        self.pool.bytes() > self.pool.bytes_max / OPEN_PART
    }

    /// The connection begins an iteration.
    pub(super) fn begin_iteration(&self, now: Instant) {
        self.pool.iteration_began.set(now);
        self.pool.running.set(self.id);
        self.member.meter.advance(now);
    }

    /// The connection ends an iteration in which so many calls have come.
    #[inline]
    pub(super) fn count_calls(&self, calls: usize) {
        self.pool.running.set(0);
        self.member.meter.add_calls(calls);
    }

    /// Replaces a connection's limits with those of [`Pool::set_limits`]. Says whether it did.
    #[inline]
    pub(super) fn update_limits(&self, limits: &mut Rc<pinion_capnp::Limits>) -> bool {
        let newest = self.pool.limits.borrow();
        let newer = newest.as_ref().filter(|newest| !Rc::ptr_eq(newest, limits));
        newer.inspect(|newer| limits.clone_from(newer)).is_some()
    }

    /// Whether [`Pool::close`] was called.
    pub(super) fn is_pool_closed(&self) -> bool {
        self.pool.is_closed.get()
    }

    /// The fair queue of all connections.
    pub(super) fn fair_queue(&self) -> &Rc<FairQueue> {
        &self.pool.fair_queue
    }

    /// The grants for a store's connection, or for a client's.
    pub(super) fn grants(&self, is_store: bool) -> &Rc<Grants> {
        if is_store { &self.pool.store_grants } else { &self.pool.client_grants }
    }

    /// Notes that the connection has called.
    pub(super) fn called(&self, now: Instant) {
        self.member.called.set(Some(now));
    }

    /// Notes bytes that came.
    pub(super) fn received(&self, bytes: usize) {
        self.member.meter.add_bytes(bytes);
        let traffic = self.pool.traffic.get();
        self.pool.traffic.set(Traffic { received: traffic.received + bytes as u64, ..traffic });
    }

    /// Notes bytes that went.
    pub(super) fn sent(&self, bytes: usize) {
        self.member.meter.add_bytes(bytes);
        let traffic = self.pool.traffic.get();
        self.pool.traffic.set(Traffic { sent: traffic.sent + bytes as u64, ..traffic });
    }

    /// Notes calls that the user's limit has held back.
    pub(super) fn count_held_back(&self, more: HeldBack) {
        let HeldBack { delayed, refused } = self.pool.held_back.get();
        let (delayed, refused) = (delayed + more.delayed, refused + more.refused);
        self.pool.held_back.set(HeldBack { delayed, refused });
    }

    /// Notes what the connection holds now, and how much of that grants bound.
    pub(super) fn hold(&self, bytes: usize, granted_bytes: usize) {
        let granted_bytes = granted_bytes.min(bytes);
        let granted_before = self.member.granted_bytes.replace(granted_bytes);
        self.pool.granted_bytes.update(|all| all - granted_before + granted_bytes);
        let before = self.member.bytes.replace(bytes);
        let total = self.pool.bytes.get() - before + bytes;
        self.pool.bytes.set(total);
        if bytes > before && self.pool.is_too_much(total, self.pool.granted_bytes.get()) {
            self.pool.check();
        }
    }

    /// The same for a link. One link at a time may hold more than the pool has: an entry that never
    /// reaches a follower stops its region.
    pub(super) fn hold_as_link(&self, bytes: usize) {
        let (exempt, charged_max) = (&self.pool.exempt, self.pool.bytes_max / 4);
        if exempt.get().is_some_and(|other| other != self.id) {
            return self.hold(bytes, 0);
        }
        exempt.set((bytes > charged_max).then_some(self.id));
        self.hold(bytes.min(charged_max), 0);
    }

    /// Whether the connection may go on. If it has to end later, its task is woken.
    pub(super) fn check(&self, context: &Context<'_>) -> Result<(), ConnectionError> {
        match self.member.ends.get() {
            None => {}
            Some(CloseReason::Crowded(why)) => return Err(why.into()),
            Some(CloseReason::Closed) => return Err(ConnectionError::Closed),
        }
        let mut task = self.member.task.borrow_mut();
        if !task.as_ref().is_some_and(|task| task.will_wake(context.waker())) {
            *task = Some(context.waker().clone());
        }
        Ok(())
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.hold_as_link(0);
        self.pool.members.borrow_mut().remove(&self.id);
        let Self { pool, id, member, .. } = self;
        let is_client = member.call_context.presence().caller().store().is_none();
        if is_client
            && member.meter.total().calls > 0
            && member.ends.get() != Some(CloseReason::Closed)
        {
            // The runtime and its clock may be gone when a connection is dropped.
            pool.closed.borrow_mut().add(*id, member, pool.iteration_began.get());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::{sim, sleep};

    fn ends(membership: &Membership) -> Option<Crowded> {
        match membership.member.ends.get()? {
            CloseReason::Crowded(why) => Some(why),
            CloseReason::Closed => panic!("nobody has closed it"),
        }
    }

    fn join(pool: &Rc<Pool>) -> Membership {
        pool.join(&CallContext::new(0))
    }

    #[test]
    fn the_largest_connection_ends_when_all_hold_too_much() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let pool = Pool::new(100);
                let (small, large, other) = (join(&pool), join(&pool), join(&pool));
                small.hold(20, 0);
                large.hold(60, 0);
                other.hold(20, 0);
                assert_eq!([&small, &large, &other].map(ends), [None; 3]);
                small.hold(21, 0);
                assert_eq!([&small, &large, &other].map(ends), [None, Some(Crowded::Memory), None]);
                // What the ending one holds does not count for the others.
                other.hold(70, 0);
                assert_eq!([&small, &other].map(ends), [None; 2]);
                drop(large);
                assert_eq!((pool.bytes(), pool.len()), (91, 2));
            });
        });
    }

    #[test]
    fn connections_of_a_full_core_get_only_their_equal_part() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let pool = Pool::new(32 << 20);
                let (one, _other) = (join(&pool), join(&pool));
                let allowances = [true, false].map(|is_full| {
                    pool.set_core_full(is_full);
                    one.allowance()
                });
                assert_eq!(allowances, [2 << 20, 16 << 20]);
            });
        });
    }

    #[test]
    fn granted_memory_ends_no_connection() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let pool = Pool::new(100);
                let (writer, reader) = (join(&pool), join(&pool));
                writer.hold(120, 115);
                reader.hold(45, 0);
                assert_eq!([&writer, &reader].map(ends), [None; 2]);
                reader.hold(46, 0);
                assert_eq!([&writer, &reader].map(ends), [None, Some(Crowded::Memory)]);
            });
        });
    }

    #[test]
    fn one_link_at_a_time_may_hold_more_than_the_pool_has() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let pool = Pool::new(100);
                let (first, second, third) = (join(&pool), join(&pool), join(&pool));
                first.hold_as_link(500);
                second.hold_as_link(500);
                first.hold_as_link(1);
                third.hold_as_link(500);
                assert_eq!(
                    [&first, &second, &third].map(ends),
                    [None, Some(Crowded::Memory), None]
                );
            });
        });
    }

    #[test]
    fn a_connection_that_never_called_gives_its_slot_first() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let pool = Pool::new(100);
                let (busy, mute) = (join(&pool), join(&pool));
                busy.called(now());
                assert_eq!(pool.evict_one(), None, "both are new");
                sleep(INTRODUCTION).await;
                assert_eq!(pool.evict_one(), Some(mute.id));
                assert_eq!([&busy, &mute].map(ends), [None, Some(Crowded::Descriptors)]);
                assert_eq!(pool.evict_one(), None);
                sleep(SILENCE_MAX).await;
                assert_eq!(pool.evict_one(), Some(busy.id));
                assert_eq!(ends(&busy), Some(Crowded::Descriptors));
            });
        });
    }
}
