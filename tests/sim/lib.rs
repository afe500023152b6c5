//! The simulator's code that runs for each allocation or step of a store.
//!
//! It is a library because the profile `ci` optimises libraries, but not the simulator's tests.

mod allocator;

pub use allocator::*;

/// The blocks, entries or locks whose invariants are checked for each turn or tick of a core.
const CHECKED_PER_STEP: usize = 32;

/// Makes all simulated cores check their invariants.
// The checks are compiled where this function is.
#[inline(never)]
pub fn check_invariants() {
    pinion_shard::testing::check_invariants_while_running(CHECKED_PER_STEP);
}
