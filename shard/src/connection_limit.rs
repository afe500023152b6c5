//! How many connections a store may have open, on all of its cores together.
//!
//! Each takes a file descriptor, and so do the log's segments and the tables. Without a bound, idle
//! connections would leave none for these, and no write could be stored.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// One in so many file descriptors is kept for the store's own files.
const RESERVE_PART: u64 = 4;
/// How often a core counts its tables.
const COUNT_EVERY: Duration = Duration::from_secs(10);

/// The limit on connections, which all cores of a store share.
#[derive(Clone, Debug)]
pub struct ConnectionLimit {
    taken: Arc<AtomicU64>,
    max: u64,
    open_files_max: u64,
    /// The open tables of all cores, and how many there were at the last warning.
    tables: Arc<AtomicU64>,
    tables_warned: Arc<AtomicU64>,
}

impl ConnectionLimit {
    /// The limit for the connections of a process that may have `open_files_max` files open.
    pub fn new(open_files_max: u64) -> Self {
        Self {
            taken: Arc::default(),
            max: open_files_max - open_files_max / RESERVE_PART,
            open_files_max,
            tables: Arc::default(),
            tables_warned: Arc::default(),
        }
    }

    /// Counts the tables of one core for ever, and warns when the store has too many.
    pub(crate) async fn watch_tables(self, count: impl Fn() -> usize) {
        let mut counted = 0;
        loop {
            let before = std::mem::replace(&mut counted, count() as u64);
            if let Some(tables) = self.recount_tables(before, counted) {
                log::warn!(
                    "{tables} tables are open, and only {} of the {} file descriptors are kept \
                     from connections; raise the limit on open files (LimitNOFILE, ulimit -n)",
                    self.open_files_max - self.max,
                    self.open_files_max
                );
            }
            pinion_runtime::pause(COUNT_EVERY).await;
        }
    }

    /// Replaces a core's count. Returns the store's count when it passes three quarters of the
    /// reserve, and again whenever it has grown by a quarter.
    fn recount_tables(&self, before: u64, now: u64) -> Option<u64> {
        let tables = self.tables.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
        let tables = tables - before + now;
        let is_near = tables > (self.open_files_max - self.max) / 4 * 3;
        let due = |warned| (is_near && tables > warned + warned / 4).then_some(tables);
        let warned = self.tables_warned.try_update(Ordering::Relaxed, Ordering::Relaxed, due);
        warned.is_ok().then_some(tables)
    }

    /// A permit, if one is free.
    pub(crate) fn take(&self) -> Option<ConnectionPermit> {
        let more = |taken| (taken < self.max).then_some(taken + 1);
        let taken = self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, more);
        taken.ok().map(|_| ConnectionPermit(self.taken.clone()))
    }
}

/// A connection's permit, until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit(Arc<AtomicU64>);

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_of_all_cores_are_named_when_they_near_the_reserve() {
        let limit = ConnectionLimit::new(1024);
        assert_eq!(limit.clone().recount_tables(0, 100), None);
        let counts = [(0, 92), (92, 93), (93, 50), (50, 140), (140, 150)];
        let named = counts.map(|(before, now)| limit.recount_tables(before, now));
        assert_eq!(named, [None, Some(193), None, None, Some(250)]);
    }

    #[test]
    fn a_quarter_of_the_descriptors_is_kept_from_the_connections_of_all_cores() {
        let limit = ConnectionLimit::new(16);
        let other_core = limit.clone();
        let mut taken: Vec<_> = (0..6).map_while(|_| limit.take()).collect();
        taken.extend((0..9).map_while(|_| other_core.take()));
        assert_eq!(taken.len(), 12);
        taken.pop();
        assert!(limit.take().is_some());
    }
}
