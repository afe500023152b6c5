//! Lets a test count the work of the hosts, without that of the driver and of the simulator.

use std::cell::Cell;

thread_local! {
    // An allocator reads this, so it has no destructor.
    static IS_COUNTING: Cell<bool> = const { Cell::new(false) };
    static IS_STEADY: Cell<bool> = const { Cell::new(false) };
    static TASKS: Cell<u64> = const { Cell::new(0) };
    static PACKETS: Cell<u64> = const { Cell::new(0) };
}

/// Makes this world run its tasks as a real core does: oldest first, and without random yields.
/// Calls then form the batches that they would form there.
pub fn run_steadily() {
    IS_STEADY.set(true);
}

/// Whether a task of a host other than the driver is running its own code.
#[inline]
pub fn is_counting() -> bool {
    IS_COUNTING.get()
}

/// The tasks that such code has spawned.
pub fn tasks() -> u64 {
    TASKS.get()
}

/// The writes to sockets of all hosts, the driver included.
pub fn packets() -> u64 {
    PACKETS.get()
}

/// Stops counting until the result is dropped.
pub fn pause() -> Scope {
    count_if(false)
}

pub(super) fn count_if(is_counting: bool) -> Scope {
    Scope(IS_COUNTING.replace(is_counting))
}

pub(super) fn is_steady() -> bool {
    IS_STEADY.get()
}

pub(super) fn note_task() {
    TASKS.set(TASKS.get() + u64::from(is_counting()));
}

pub(super) fn note_packet() {
    PACKETS.set(PACKETS.get() + 1);
}

/// Restores the earlier state when it is dropped.
#[must_use]
pub struct Scope(bool);

impl Drop for Scope {
    fn drop(&mut self) {
        IS_COUNTING.set(self.0);
    }
}
