//! The p99 of open loops of gets. It should not grow much while the store is far from its capacity.

use super::{Store, ValkeyArguments};
use crate::bounds::{Bound, Verdicts};
use crate::cost::{P50, P99, RATE, STOLEN};
use crate::data_folder;
use crate::load::{Load, Operation};
use crate::rounds::{Results, System as _};
use anyhow::{Context, Result};
use std::path::Path;
use std::time::Duration;

const CONNECTIONS: u32 = 4;
const CLOSED: &str = "closed loop";
/// The rates, as parts of the closed loop's.
const OPEN: [(&str, f64); 2] = [("open loop at half", 0.5), ("open loop at a tenth", 0.1)];
const GROWTH: Bound = Bound::new(3.0, 1.5);

/// Each store is new, and has its own verdict: the figure can differ widely between stores.
pub(super) fn run(
    arguments: &ValkeyArguments,
    pinion: &Path,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let setup = &arguments.setup;
    let duration = Duration::from_secs(arguments.rounds.seconds);
    let mut results = Results::new(arguments.rounds.rounds as usize, &[RATE, P50, P99, STOLEN])?;
    for number in 1..=arguments.open_loop_stores {
        let row = format!("get, new store {number}");
        let data = data_folder(setup.directory.as_deref())?;
        let store = Store::start(setup, arguments.keys, pinion, &data.path().join("pinion"))?;
        let pipelined = Load::single(Operation::Get, CONNECTIONS, 64);
        results.compare(&row, &[(CLOSED, ())], |(), _| store.measure(pipelined, duration))?;
        let capacity = results.median(&row, CLOSED, RATE).context("no round")?;
        results.compare(&row, &OPEN, |part, _| {
            // Without `--depth`, the client has as many calls in flight as the rate needs.
            let callers = format!("--connections {CONNECTIONS} --rate {:.0}", capacity * part);
            store.client.run(&format!("raw --workload get {callers}"), duration, store.servers())
        })?;
        results.judge_by(verdicts, &row, OPEN.map(|(name, _)| name), (P99, GROWTH));
    }
    results.print()
}
