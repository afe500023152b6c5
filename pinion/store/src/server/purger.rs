//! Returns freed memory to the operating system.
//!
//! mimalloc purges free pages after a delay, on a thread that allocates. An idle store allocates
//! almost nothing, and a busy core would be held up for milliseconds. So the purge has a thread of
//! its own, and mimalloc's delay is longer than that thread's periods.
//!
//! A busy store with memory to spare purges rarely. Its next memtable takes the pages of the last
//! one, and their page faults would be a sixth of the time of a put.
//!
//! While the store starts, freed pages are purged at once. Otherwise objects that stay would land
//! in the pages of the start's buffers, and keep megabytes of them resident. The same holds near
//! the store's budget, where there is no space for what was freed in the last second. Large
//! messages take memory faster than the thread looks, so the cores announce them.

use libmimalloc_sys::{mi_option_arena_purge_min_size, mi_option_purge_delay as PURGE_DELAY};
use rustix::time::{ClockId, clock_gettime};
use std::convert::Infallible;
use std::ffi::{c_int, c_long};
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Sender, TryRecvError};
use std::thread::Thread;
use std::time::Duration;

/// The time between two purges. Too small: more page faults. Too large: memory comes back later.
const PERIOD: Duration = Duration::from_secs(2);
/// The same for a busy store with memory to spare.
const BUSY_PERIOD: Duration = Duration::from_secs(60);
/// A store is busy if it takes one part in so many of a processor.
const BUSY_SHARE: u32 = 8;
/// After four times as long, by mimalloc's rule, a core purges what the thread has not.
const FALLBACK_DELAY_MS: c_long = 30_000;
/// The time between two looks at the resident memory, if that could reach the budget soon.
const WATCH_PERIOD: Duration = Duration::from_millis(100);
/// What a busy core can free between two looks.
const MARGIN_BYTES_MIN: u64 = 32 << 20;
/// What a load can add to the resident memory between two purges.
const GROWTH_BYTES_MAX: u64 = 512 << 20;
/// An announcement wakes the thread if it has so many times the bytes of the earlier ones.
const WAKING_TIMES: u64 = 4;
/// A store with less resident memory holds almost no data, and is left asleep.
const IDLE_BYTES_MAX: u64 = 32 << 20;
/// The smallest run of free memory that is returned. By default mimalloc spares huge pages, which
/// the program does not use, and keeps all runs below 2 MiB.
const PURGE_KIB_MIN: c_long = 64;

/// The delay of purges for a store that serves: ours, or the environment's.
static SERVING_DELAY_MS: OnceLock<c_long> = OnceLock::new();
static SERVES: AtomicBool = AtomicBool::new(false);
static THREAD: OnceLock<Thread> = OnceLock::new();
/// The largest recent announcement. Each look halves it.
static ANNOUNCED_BYTES: AtomicU64 = AtomicU64::new(0);

// SAFETY: mimalloc.h declares them so, and any thread may call them at any time: an option is one
// aligned word, which mimalloc reads anew for each purge. libmimalloc-sys declares them unsafe.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
    safe fn mi_option_set_default(option: c_int, value: c_long);
}

/// Makes a command return freed pages at once. The price is a page fault for each new page.
pub(crate) fn purge_at_once() {
    mi_option_set(mi_option_arena_purge_min_size, PURGE_KIB_MIN);
    mi_option_set(PURGE_DELAY, 0);
}

/// Notes that a core is about to take so many bytes.
pub(super) fn announce_growth(bytes: usize) {
    let earlier = ANNOUNCED_BYTES.fetch_max(bytes as u64, Ordering::Relaxed);
    if let Some(thread) = THREAD.get().filter(|_| bytes as u64 / WAKING_TIMES > earlier) {
        thread.unpark();
    }
}

/// Purges until it is dropped.
pub(super) struct Purger {
    _running: Sender<Infallible>,
}

impl Purger {
    /// Starts the thread, for a store with so many bytes of memory.
    pub(super) fn start(budget: u64) -> io::Result<Self> {
        mi_option_set_default(PURGE_DELAY, FALLBACK_DELAY_MS);
        let delay_ms = *SERVING_DELAY_MS.get_or_init(|| mi_option_get(PURGE_DELAY));
        purge_at_once();
        let (running, dropped) = mpsc::channel();
        let purging = std::thread::Builder::new().name("purger".to_owned()).spawn(move || {
            let mut period = PERIOD;
            let mut since_purge = Duration::ZERO;
            let mut worked = processor_time();
            loop {
                std::thread::park_timeout(period);
                if dropped.try_recv() == Err(TryRecvError::Disconnected) {
                    return;
                }
                let resident = resident_bytes().unwrap_or(0);
                let announced =
                    ANNOUNCED_BYTES.update(Ordering::Relaxed, Ordering::Relaxed, |bytes| bytes / 2);
                let is_tight = is_tight(resident, announced, budget);
                let worked_before = std::mem::replace(&mut worked, processor_time());
                let is_busy = worked.saturating_sub(worked_before) * BUSY_SHARE > period;
                since_purge += period;
                if SERVES.load(Ordering::Relaxed) {
                    // The last look may have found the memory tight.
                    mi_option_set(PURGE_DELAY, delay_ms);
                    if is_tight || since_purge >= purge_period(resident, budget, is_busy) {
                        mi_collect(true);
                        since_purge = Duration::ZERO;
                    }
                    if is_tight {
                        purge_at_once();
                    }
                }
                period = next_look(resident + announced, budget);
            }
        })?;
        THREAD.get_or_init(|| purging.thread().clone());
        Ok(Self { _running: running })
    }

    /// Lets mimalloc use freed pages again before it purges them, as a store under load needs.
    pub(super) fn store_serves() {
        SERVES.store(true, Ordering::Relaxed);
        if let Some(&delay_ms) = SERVING_DELAY_MS.get() {
            mi_option_set(PURGE_DELAY, delay_ms);
        }
    }
}

/// Whether the budget has no space for freed pages.
fn is_tight(resident: u64, announced: u64, budget: u64) -> bool {
    resident + announced + (budget / 8).max(MARGIN_BYTES_MIN) > budget
}

fn purge_period(resident: u64, budget: u64, is_busy: bool) -> Duration {
    // A size of 0 is unknown.
    if is_busy && (1..=budget / 2).contains(&resident) { BUSY_PERIOD } else { PERIOD }
}

/// The processor time of all threads.
fn processor_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// The time until the next look at the resident memory.
fn next_look(resident: u64, budget: u64) -> Duration {
    let is_near = resident > IDLE_BYTES_MAX && resident + GROWTH_BYTES_MAX > budget;
    if is_near || resident > budget / 2 { WATCH_PERIOD } else { PERIOD }
}

/// The resident memory of this process. `None` if the kernel does not tell.
#[expect(clippy::disallowed_methods, reason = "the purger's thread is no core")]
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_busy_store_with_memory_to_spare_keeps_its_freed_pages() {
        let keeps =
            |resident, is_busy| super::purge_period(resident, 1000, is_busy) > super::PERIOD;
        assert!(keeps(400, true) && !keeps(400, false) && !keeps(600, true) && !keeps(0, true));
    }

    #[test]
    fn a_store_is_watched_if_a_load_could_fill_its_budget_before_the_next_purge() {
        let is_watched = |resident: u64, budget: u64| {
            super::next_look(resident << 20, budget << 20) == super::WATCH_PERIOD
        };
        assert!(is_watched(120, 256) && is_watched(60, 256) && is_watched(3000, 4096));
        assert!(!is_watched(22, 64) && !is_watched(22, 256) && !is_watched(1000, 4096));
    }

    #[test]
    fn freed_pages_go_before_large_messages_need_their_space() {
        let is_tight = |resident: u64, announced: u64| {
            super::is_tight(resident << 20, announced << 20, 256 << 20)
        };
        assert!(is_tight(230, 0) && is_tight(150, 120) && !is_tight(150, 0) && !is_tight(50, 120));
    }

    #[test]
    fn written_memory_counts_as_resident() {
        let block = std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!(super::resident_bytes().unwrap() > block.len() as u64);
    }
}
