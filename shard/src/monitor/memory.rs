//! The shares of a core's memory, and the cache as the one that gives way.
//!
//! Each share has its own bound, but the bounds together exceed the core's memory: they are rarely
//! reached together. So with each tick the cache gets what the others leave, up to its own bound.

use crate::core::metrics::Samples;
use crate::monitor::Monitor;
use std::cell::Cell;

/// What a replica takes without its memtables, tables and entries.
const REPLICA_BYTES: usize = 16 << 10;
/// The cache's budget changes in steps of one part in so many of its bound.
const STEPS: usize = 16;
/// It keeps so many steps, whatever the others take.
const STEPS_MIN: usize = 2;
/// It gets a step back after so many ticks with space for it. Each change may reload filters.
const GROWTH_TICKS: u32 = 20;

/// The bytes that all shares of a core may have together.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLimit(pub usize);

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

    /// Gives the cache the memory that the other shares leave.
    pub(crate) fn balance_memory(&self) {
        self.memory.tick(self);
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
}

impl Memory {
    fn tick(&self, monitor: &Monitor) {
        let Some(MemoryLimit(limit)) = self.limit.get() else { return };
        let (engine, options) = (monitor.core.engine(), monitor.core.engine().options());
        // These two can fill within a tick, and evicted blocks free few whole pages. So their space
        // is kept for them.
        let kept = (2 * options.memtables_bytes_max).saturating_sub(engine.memtable_bytes())
            + options.log.cache_bytes.saturating_sub(engine.log().cached_bytes());
        let shares = shares_beside_cache(monitor, engine.log().recent_index_bytes());
        let taken: usize = shares.iter().map(|(_, bytes)| bytes).sum();
        let present = engine.cache().stats().budget_bytes;
        let left = limit.saturating_sub(taken + kept);
        let next = self.next_budget(present, left, options.cache_bytes);
        if next != present {
            engine.cache().set_budget(next);
        }
    }

    fn next_budget(&self, present: usize, left: usize, bound: usize) -> usize {
        let step = (bound / STEPS).max(1);
        let given = bound.saturating_sub(left).div_ceil(step).min(STEPS - STEPS_MIN);
        let wanted = bound.saturating_sub(given * step);
        let roomy_ticks = if wanted > present { self.roomy_ticks.get() + 1 } else { 0 };
        self.roomy_ticks.set(roomy_ticks % GROWTH_TICKS);
        wanted.min(present + if roomy_ticks == GROWTH_TICKS { step } else { 0 })
    }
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
