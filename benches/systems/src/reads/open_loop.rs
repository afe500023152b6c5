//! The row `open-loop` of `bench reads`: the latency of one store that is not saturated.
//!
//! The highest rate is that of a pipelined closed loop. The open loops count a call's latency from
//! the moment at which it was due.

use super::stores::Stores;
use super::{Bench, Row};
use crate::cost::{P50, P99, P999, RATE, STOLEN};
use crate::load::{Client, Interface, Load, Operation};
use crate::rounds::Results;
use anyhow::{Context, Result};
use std::time::Duration;

/// The store's cache holds all of these keys.
const KEYS: u32 = 1_000_000;
const MEMORY_MIB: u32 = 2048;
const CONNECTIONS: u32 = 4;
const CLOSED: &str = "closed loop, pipelined";
const OPEN: [(&str, f64); 2] = [("open loop, a fifth", 0.2), ("open loop, half", 0.5)];

pub(super) fn measure(bench: &Bench) -> Result<()> {
    if !bench.has(Row::OpenLoop) {
        return Ok(());
    }
    let rounds = &bench.arguments.rounds;
    let duration = Duration::from_secs(rounds.seconds);
    let mut results = Results::new(rounds.rounds as usize, &[RATE, P50, P99, P999, STOLEN])?;
    let stores = Stores::one(bench, &bench.now, MEMORY_MIB, bench.scaled(KEYS))?;
    let client = Client { pinion: bench.now.clone(), ..stores.client.clone() };
    client.fill(Interface::Raw)?;
    stores.wait_until_idle()?;
    for operation in [Operation::Get, Operation::Put] {
        let (row, pipelined) = (operation.name(), Load::single(operation, CONNECTIONS, 64));
        results.compare(row, &[(CLOSED, ())], |(), _| client.measure(pipelined, duration, &[]))?;
        let highest = results.median(row, CLOSED, RATE).context("no round")?;
        stores.wait_until_idle()?;
        results.compare(row, &OPEN, |part, _| {
            // Without `--depth`, the client has as many calls in flight as the rate needs.
            let callers = format!("--connections {CONNECTIONS} --rate {:.0}", highest * part);
            client.run(&format!("raw --workload {row} {callers}"), duration, &[])
        })?;
    }
    results.print()
}
