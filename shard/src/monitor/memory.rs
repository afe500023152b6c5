//! The shares of a core's memory, and how their sum stays within the core's limit.
//!
//! Each share has its own bound, but the bounds together exceed the core's memory: they are rarely
//! reached together. So with each tick the cache gets what the others leave, up to its own bound.
//! If that is not enough, the connections let new work wait in their sockets. Links have no part in
//! that, so Raft never waits for it.
//!
//! Evicted blocks free few whole pages, because the blocks that stay are spread over all of them.
//! So the cache counts with its *footprint*, which falls only when it is emptied.

use crate::core::metrics::Samples;
use crate::monitor::Monitor;
use pinion_capnp_server::{Need, Room};
use std::cell::Cell;
use std::rc::Rc;

/// What a replica takes without its memtables, tables and entries.
const REPLICA_BYTES: usize = 16 << 10;
/// The cache's budget changes in steps of one part in so many of its bound.
const STEPS: usize = 16;
/// It keeps so many steps, whatever the others take.
const STEPS_MIN: usize = 2;
/// A full core empties its cache if more steps of the footprint are unused. Too few: the cache is
/// emptied for little gain. Too many: large writes wait for memory that holds nothing.
const UNUSED_STEPS_MAX: usize = 2;
/// The cache gets a step back after so many ticks with space for it. A change may reload filters.
const GROWTH_TICKS: u32 = 20;

/// The memory that all shares of a core may have together.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLimit {
    /// The limit.
    pub bytes: usize,
    /// The core calls this with the bytes that large messages are about to take, so that the
    /// process can first return its free pages. It must not block.
    pub announce_growth: fn(usize),
}

/// Bytes of memory that a core holds for the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkMemory {
    /// Buffers and calls of accepted connections, with the chunks that wait for the disk.
    pub connections: usize,
    /// Raft messages that wait or are not yet acknowledged. The log's cache may share their bytes.
    pub links: usize,
    /// Chunks that are sent and not yet acknowledged.
    pub snapshots: usize,
}

impl Monitor {
    /// Lets the core keep this limit from now on.
    pub(crate) fn set_memory_limit(&self, limit: MemoryLimit) {
        self.memory.limit.set(Some(limit));
        self.balance_memory();
    }

    /// Lets the connections ask for room before they read a large message.
    pub(crate) fn share_memory_with_connections(&self) {
        let Some(pool) = self.frontend.connections().pool() else { return };
        let monitor = Rc::downgrade(&self.0);
        pool.ask_for_room(move |need| {
            monitor.upgrade().map_or(Room::Enough, |inner| Self(inner).make_room(need))
        });
    }

    /// Gives the cache the memory that the other shares leave, and tells the connections whether
    /// the core is full.
    pub(crate) fn balance_memory(&self) {
        let Some(limit) = self.memory.limit.get() else { return };
        let left = limit.bytes.saturating_sub(self.bytes_beside_cache());
        let (cache, bound) = (self.core.engine().cache(), self.core.engine().options().cache_bytes);
        let present = cache.stats().budget_bytes;
        let kept = self.kept_bytes();
        let next = self.memory.next_budget(present, left.saturating_sub(kept), bound);
        // The kept space is rarely needed in full, so the footprint may reach into half of it.
        self.fit_cache(next, left.saturating_sub(kept / 2));
        if let Some(pool) = self.frontend.connections().pool() {
            pool.set_core_full(self.cache_footprint() > left);
        }
    }

    /// Whether so many more bytes fit the limit. The cache gives way to them only if nothing else
    /// will.
    fn make_room(&self, need: Need) -> Room {
        let Some(limit) = self.memory.limit.get() else { return Room::Enough };
        (limit.announce_growth)(need.bytes);
        let engine = self.core.engine();
        let needed = self.bytes_beside_cache() + need.bytes;
        if needed + self.cache_footprint() <= limit.bytes {
            return Room::Enough;
        }
        if engine.memtable_bytes() > engine.options().memtables_bytes_max {
            return Room::Coming;
        }
        if need.is_alone {
            let left = limit.bytes.saturating_sub(needed);
            let budget = budget_within(left, engine.options().cache_bytes);
            self.fit_cache(budget.min(engine.cache().stats().budget_bytes), left);
        }
        Room::Lacking
    }

    /// Sets the cache's budget. If its footprint is more than the `left` bytes, and much of that is
    /// unused, the cache also drops all blocks and rows.
    fn fit_cache(&self, budget: usize, left: usize) {
        let (cache, bound) = (self.core.engine().cache(), self.core.engine().options().cache_bytes);
        let footprint = self.cache_footprint();
        if budget != cache.stats().budget_bytes {
            cache.set_budget(budget);
        }
        let unused = footprint.saturating_sub(cache.stats().used_bytes);
        if footprint > left && unused > UNUSED_STEPS_MAX * step_of(bound) {
            cache.set_budget(0);
            cache.set_budget(budget);
            self.memory.cache_footprint.set(0);
        }
    }

    /// The most that the cache has held since it was last emptied.
    fn cache_footprint(&self) -> usize {
        let used = self.core.engine().cache().stats().used_bytes;
        self.memory.cache_footprint.update(|footprint| footprint.max(used));
        self.memory.cache_footprint.get()
    }

    fn bytes_beside_cache(&self) -> usize {
        let shares = shares_beside_cache(self, self.core.engine().log().recent_index_bytes());
        shares.iter().map(|(_, bytes)| bytes).sum()
    }

    /// The unused space of the memtables and the log's entries. They can fill within a tick, so
    /// the cache does not get that space.
    fn kept_bytes(&self) -> usize {
        let (engine, options) = (self.core.engine(), self.core.engine().options());
        (2 * options.memtables_bytes_max).saturating_sub(engine.memtable_bytes())
            + options.log.cache_bytes.saturating_sub(engine.log().cached_bytes())
    }

    pub(crate) fn network_memory(&self) -> NetworkMemory {
        NetworkMemory {
            connections: self.frontend.connections().pool().map_or(0, |pool| pool.bytes()),
            links: self.core.transport().links().budget().bytes(),
            snapshots: self.changes.snapshots().in_flight_bytes(),
        }
    }
}

/// Keeps a core within its limit.
#[derive(Default)]
pub(crate) struct Memory {
    limit: Cell<Option<MemoryLimit>>,
    /// The ticks in a row in which the cache could have had more.
    roomy_ticks: Cell<u32>,
    cache_footprint: Cell<usize>,
}

impl Memory {
    fn next_budget(&self, present: usize, left: usize, bound: usize) -> usize {
        let wanted = budget_within(left, bound);
        let roomy_ticks = if wanted > present { self.roomy_ticks.get() + 1 } else { 0 };
        self.roomy_ticks.set(roomy_ticks % GROWTH_TICKS);
        wanted.min(present + if roomy_ticks == GROWTH_TICKS { step_of(bound) } else { 0 })
    }
}

/// The budget of a cache with this bound, if the other shares leave it so many bytes.
fn budget_within(left: usize, bound: usize) -> usize {
    let given = bound.saturating_sub(left).div_ceil(step_of(bound)).min(STEPS - STEPS_MIN);
    bound.saturating_sub(given * step_of(bound))
}

fn step_of(bound: usize) -> usize {
    (bound / STEPS).max(1)
}

fn shares_beside_cache(monitor: &Monitor, log_index: usize) -> [(&'static str, usize); 10] {
    let engine = monitor.core.engine();
    let regions = monitor.core.regions();
    let network = monitor.network_memory();
    [
        ("memtables", engine.memtable_bytes()),
        ("log_entries", engine.log().cached_bytes()),
        ("log_index", log_index),
        ("log_buffers", engine.log().buffer_bytes()),
        ("calls", monitor.core.admission().bytes() + monitor.frontend.gateway().answer_bytes()),
        ("connections", network.connections),
        ("links", network.links),
        ("snapshots", network.snapshots),
        ("locks", regions.locks_bytes() + regions.roster().lock_queues_bytes()),
        ("replicas", regions.count() * REPLICA_BYTES),
    ]
}

/// Adds the metric with all shares.
pub(super) fn add_shares(monitor: &Monitor, samples: &mut Samples) {
    let (cache, log) = (monitor.core.engine().cache(), monitor.core.engine().log());
    let of_cache = [
        ("filters", cache.filter_bytes()),
        ("indexes", cache.index_bytes()),
        ("blocks", cache.block_bytes()),
        ("rows", cache.row_bytes()),
    ];
    for (share, bytes) in
        shares_beside_cache(monitor, log.index_bytes()).into_iter().chain(of_cache)
    {
        samples.level("memory_share_bytes", "Memory of the core by its use", bytes);
        samples.0.last_mut().expect("it was just added").label = Some(("share", share));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_gives_way_at_once_and_grows_back_in_steps() {
        let memory = Memory::default();
        assert_eq!(memory.next_budget(1600, 5000, 1600), 1600);
        assert_eq!(memory.next_budget(1600, 950, 1600), 900);
        assert_eq!(memory.next_budget(900, 0, 1600), 200);
        let after = |ticks, from| (0..ticks).fold(from, |it, _| memory.next_budget(it, 5000, 1600));
        assert_eq!(after(GROWTH_TICKS - 1, 200), 200);
        assert_eq!(after(1, 200), 300);
        assert_eq!(after(100 * GROWTH_TICKS, 300), 1600);
    }
}
