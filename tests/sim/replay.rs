//! The same seed gives the same run, event by event, in another process too: connections that break
//! with calls outstanding, power cuts and recoveries included. Two processes agree on a seed when
//! the hash of all that happened and the coverage are the same in both.

use crate::support::replay::{CLUSTER, PLAY, POWER, ReplayCase, SEED, demand_elsewhere};
use crate::support::seeds::from_environment;

const SEEDS: u64 = 3;

fn agree((name, play): ReplayCase) {
    let from = from_environment("PINION_SIM_FROM").unwrap_or(1);
    for seed in from..from + SEEDS {
        demand_elsewhere(name, seed, &play(seed));
    }
}

/// The other process runs this test too: it plays one seed and prints its account.
#[test]
fn two_processes_agree_on_every_event() {
    match from_environment(SEED) {
        None => agree(POWER),
        Some(seed) => {
            // Only this process has a deadline, because a campaign may take hours.
            pinion_harness::supervisor::start();
            let name = std::env::var(PLAY).unwrap();
            let (_, play) = [POWER, CLUSTER].into_iter().find(|(there, _)| *there == name).unwrap();
            println!("\n{}", play(seed));
        }
    }
}

#[test]
fn two_processes_agree_on_every_event_of_a_cluster() {
    agree(CLUSTER);
}
