//! Plays a seed in another process, and compares the two runs.

use super::{campaign, power};
use std::process::Command;

/// Names the seed for the other process, and what it plays.
pub(crate) const SEED: &str = "PINION_SIM_TRACE_SEED";
pub(crate) const PLAY: &str = "PINION_SIM_TRACE_PLAY";

/// A campaign's name and how it plays a seed: the hash of all that happened, and what was reached.
pub(crate) type ReplayCase = (&'static str, fn(u64) -> String);

pub(crate) const POWER: ReplayCase = ("power", |seed| {
    let (reached, hash) = power::play(seed, |_| {});
    account(hash, reached)
});
pub(crate) const CLUSTER: ReplayCase = ("cluster", |seed| {
    let (reached, hash) = campaign::play(seed);
    account(hash, reached)
});

/// What two processes must agree on.
fn account(hash: u64, reached: impl std::fmt::Display) -> String {
    format!("trace {hash:016x}\n{reached}end of trace\n")
}

/// Demands that another process gives this account of a seed.
pub(crate) fn demand_elsewhere(name: &str, seed: u64, here: &str) {
    let mut other = Command::new(std::env::current_exe().unwrap());
    other.args(["--exact", "replay::two_processes_agree_on_every_event", "--nocapture"]);
    let output = other.env(SEED, seed.to_string()).env(PLAY, name).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        printed.contains(here),
        "{name}, seed {seed}, is not the same in two processes: here {here}, there: {printed}"
    );
}

/// Demands that another process plays a seed of the cluster's campaign as this one did.
pub(crate) fn demand_of_cluster(seed: u64, hash: u64, reached: &impl std::fmt::Display) {
    demand_elsewhere(CLUSTER.0, seed, &account(hash, reached));
}
