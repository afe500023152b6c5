//! The rate of large gets from a few connections.

use super::trio::{STORES, Trio};
use super::{Bench, EARLIER, NOW};
use crate::bounds::{Bound, Verdicts};
use crate::cost::RATE;
use crate::load::{Client, Interface, Load, Operation, with_retries};
use anyhow::Result;
use std::time::Duration;

const CONNECTIONS: u32 = 4;
/// So few values stay in memory.
const KEYS: u64 = 8;
/// A store that does not bound its forwarded reads needs so much to keep these connections open.
const MEMORY: &str = "2G";

pub(super) fn run(bench: &Bench<'_>, verdicts: &mut Verdicts) -> Result<()> {
    let rounds = &bench.arguments.rounds;
    let duration = Duration::from_secs(rounds.seconds);
    let mut results = rounds.results()?;
    for value_bytes in [64 << 10, 2 << 20] {
        let mut sides = Vec::new();
        for (name, program) in bench.programs() {
            let trio = Trio::start(bench, [program; STORES], &["--memory", MEMORY])?;
            Client { value_bytes, ..trio.routing_client(KEYS) }.fill(Interface::Raw)?;
            sides.push((name, trio));
        }
        for depth in [1, 16] {
            let load = Load::single(Operation::Get, CONNECTIONS, depth);
            let row = format!("{} KiB, {load}", value_bytes >> 10);
            results.compare(&row, &sides, |trio, _| {
                trio.gather_leaders()?;
                let client = Client { value_bytes, ..trio.forwarded_client(KEYS) };
                with_retries(|| client.measure(load, duration, &trio.cluster.servers))
            })?;
            let bound = Bound::new(0.9, 1.2).of_rate().exact();
            results.judge_by(verdicts, &row, [NOW, EARLIER], (RATE, bound));
        }
    }
    results.print()
}
