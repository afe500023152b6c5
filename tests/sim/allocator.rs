//! Counts the allocations of simulated stores. No cache of blocks stands in front of it.

use mimalloc::MiMalloc;
use pinion_runtime::sim::meter;
use std::alloc::{GlobalAlloc, Layout};
use std::backtrace::Backtrace;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// A simulated second allocates as much as a real one, and with mimalloc more of these fit into a
/// minute.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    static FREED_BYTES: Cell<usize> = const { Cell::new(0) };
    /// What the stores have allocated since [`begin_peak`], less what they have freed.
    static GROWTH_BYTES: Cell<isize> = const { Cell::new(0) };
    static PEAK_BYTES: Cell<isize> = const { Cell::new(0) };
    /// Zero takes no samples.
    static SAMPLE_EVERY: Cell<u64> = const { Cell::new(0) };
    static SAMPLES: RefCell<Vec<Backtrace>> = const { RefCell::new(Vec::new()) };
}

/// The allocations and reallocations in this thread's world.
pub fn allocations() -> u64 {
    ALLOCATIONS.get()
}

/// The bytes that go back to the allocator when `value` is dropped.
pub fn bytes_freed_by<T>(value: T) -> usize {
    FREED_BYTES.set(0);
    drop(std::hint::black_box(value));
    FREED_BYTES.get()
}

/// Makes the present memory of the stores the zero of [`peak_bytes`].
pub fn begin_peak() {
    GROWTH_BYTES.set(0);
    PEAK_BYTES.set(0);
}

/// The most memory that all stores together have added since [`begin_peak`]. It leaves out the
/// clients and the simulated sockets.
pub fn peak_bytes() -> usize {
    PEAK_BYTES.get().unsigned_abs()
}

/// Makes one of `every` allocations record its callers, or none for zero.
pub fn begin_sampling(every: u64) {
    SAMPLE_EVERY.set(every);
}

/// Ends the sampling. Returns the estimated allocations of each chain of callers, most first.
pub fn sites() -> Vec<(u64, String)> {
    let (weight, mut sites) = (SAMPLE_EVERY.take(), BTreeMap::new());
    for sample in SAMPLES.take() {
        let text = sample.to_string();
        let functions = text.lines().filter_map(|line| Some(line.split_once(": ")?.1));
        let is_ours = |name: &&str| name.contains("pinion_") && !name.contains("pinion_sim::");
        let ours: Vec<_> = functions.filter(is_ours).take(3).collect();
        *sites.entry(ours.join(" < ").replace("::{{closure}}", "")).or_insert(0) += weight;
    }
    let mut sites: Vec<_> = sites.into_iter().map(|(site, count)| (count, site)).collect();
    sites.sort_by(|one, other| other.cmp(one));
    sites
}

struct CountingAllocator;

#[inline]
fn count(old_bytes: usize, new_bytes: usize) {
    if meter::is_counting() {
        GROWTH_BYTES.set(GROWTH_BYTES.get() + new_bytes.cast_signed() - old_bytes.cast_signed());
        PEAK_BYTES.set(PEAK_BYTES.get().max(GROWTH_BYTES.get()));
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        meter::note_allocation();
        if ALLOCATIONS.get().is_multiple_of(SAMPLE_EVERY.get()) {
            let _paused = meter::pause();
            SAMPLES.with_borrow_mut(|samples| samples.push(Backtrace::force_capture()));
        }
    }
}

// SAFETY: each call goes to mimalloc unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(0, layout.size());
        // SAFETY: the caller's promise is the same.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(0, layout.size());
        // SAFETY: the caller's promise is the same.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(layout.size(), size);
        // SAFETY: the caller's promise is the same.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        FREED_BYTES.set(FREED_BYTES.get().wrapping_add(layout.size()));
        if meter::is_counting() {
            GROWTH_BYTES.set(GROWTH_BYTES.get() - layout.size().cast_signed());
        }
        // SAFETY: the caller's promise is the same.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}
