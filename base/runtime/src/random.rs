//! Random numbers: from the operating system, or from the run's seed in the simulator.

use crate::dispatch::dispatch;

/// 64 random bits.
pub fn random_u64() -> u64 {
    dispatch! {
        real => crate::os::random::random_u64(),
        simulated(here) => here.random_u64(),
    }
}
