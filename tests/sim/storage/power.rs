//! The campaign of power cuts, and the proof that it finds a log that is not synced.

use crate::support::power::play;
use crate::support::seeds;

#[test]
fn power_cuts() {
    const FEW: u64 = 12;
    let reached = seeds::play("power_cuts", FEW, u64::MAX, |seed| play(seed, |_| {}).0);
    println!("{reached}");
    // Fewer seeds need not reach every rare event.
    if reached.seeds >= FEW {
        reached.demand_all();
    }
}

#[test]
fn a_log_that_is_not_synced_is_found_out() {
    let lost = (1..=20).any(|seed| {
        std::panic::catch_unwind(|| play(seed, |host| host.ignore_data_sync(true))).is_err()
    });
    assert!(lost, "O_DSYNC was ignored, and nobody noticed");
}
