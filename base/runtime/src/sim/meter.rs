//! Lets a test count the work of the hosts, without that of the driver and of the simulator.

use std::cell::Cell;

/// What a real core takes for a poll, for an allocation with the work that comes with it, and for a
/// read or a write of a socket or a file.
const POLL_NANOS: u64 = 300;
const ALLOCATION_NANOS: u64 = 500;
const TRANSFER_NANOS: u64 = 3000;
/// A core transfers so many bytes in a microsecond. That includes reading and building messages.
const TRANSFERRED_BYTES_PER_MICRO: u64 = 200;

thread_local! {
    // An allocator reads this, so it has no destructor.
    static IS_COUNTING: Cell<bool> = const { Cell::new(false) };
    static IS_STEADY: Cell<bool> = const { Cell::new(false) };
    static TASKS: Cell<u64> = const { Cell::new(0) };
    static PACKETS: Cell<u64> = const { Cell::new(0) };
    static POLLS: Cell<u64> = const { Cell::new(0) };
    static WORK_NANOS: Cell<u64> = const { Cell::new(0) };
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

/// The polls of the tasks of hosts other than the driver.
pub fn polls() -> u64 {
    POLLS.get()
}

/// Adds an allocation to the work of the running poll. A test's allocator calls this.
#[inline]
pub fn note_allocation() {
    WORK_NANOS.set(WORK_NANOS.get() + ALLOCATION_NANOS);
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

pub(super) fn begin_poll() {
    POLLS.set(POLLS.get() + u64::from(is_counting()));
    WORK_NANOS.set(POLL_NANOS);
}

pub(super) fn note_transfer(bytes: usize) {
    let for_bytes = bytes as u64 * 1000 / TRANSFERRED_BYTES_PER_MICRO;
    WORK_NANOS.set(WORK_NANOS.get() + TRANSFER_NANOS + for_bytes);
}

/// What the work of the running poll would have taken on a real core.
pub(super) fn work_nanos() -> u64 {
    WORK_NANOS.get()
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
