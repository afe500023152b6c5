//! Whether flushes show in the latency of puts, on a store whose memtables fill their budget.
//!
//! Each put is a call of its own, as from a stock client. Only the measured store runs.

use super::Bench;
use crate::bounds::{Bound, Verdicts, print_header};
use crate::cluster::Builder;
use crate::load::{Client, Operation};
use crate::server::Server;
use crate::stores;
use anyhow::{Context, Result};
use pinion_harness::figures::median;
use rustix::process::Signal;
use serde_json::Value;
use std::path::Path;

/// A store's memory, and the first digits of the keys at which it is split.
type StoreShape = (&'static str, &'static str);

const ROOMY: StoreShape = ("2G", "");
const CROWDED: StoreShape = ("256M", "2468ace");
/// So many times the keys of the other parts: more than the memtables hold.
const KEYS_TIMES: u64 = 20;
const PERCENTILES: [&str; 3] = ["p50", "p90", "p99"];

struct Side {
    name: String,
    server: Server,
    client: Client,
    /// The rounds of each of [`PERCENTILES`].
    latencies_ms: [Vec<f64>; PERCENTILES.len()],
}

pub(super) fn measure(bench: &Bench, verdicts: &mut Verdicts) -> Result<()> {
    let folder = bench.folder()?;
    let roomy = Side::start(bench, folder.path(), ROOMY)?;
    let rate = bench.capacity(&roomy.client, Operation::Put)? / 2.0;
    roomy.server.signal(Signal::STOP)?;
    let crowded = Side::start(bench, folder.path(), CROWDED)?;
    crowded.server.signal(Signal::STOP)?;
    let mut sides: [Side; 2] = [roomy, crowded];
    for _ in 0..bench.rounds {
        sides.iter_mut().try_for_each(|side| side.offer(bench, rate))?;
    }
    print_header(&format!("ms at {rate:.0} puts a second"), &PERCENTILES);
    let [roomy_p90, crowded_p90] = sides.map(|side| {
        let [p50, p90, p99] = side.latencies_ms.map(|it| median(&it).unwrap_or(f64::NAN));
        println!("| {} | {p50:.2} | {p90:.2} | {p99:.2} |", side.name);
        p90
    });
    let bound = if bench.arguments.short { Bound::NONE } else { Bound::new(5.0, 1.5) };
    verdicts.add("p90 of puts, 8 regions / 1 region".to_owned(), crowded_p90 / roomy_p90, bound);
    Ok(())
}

impl Side {
    fn start(bench: &Bench, parent: &Path, (memory, digits): StoreShape) -> Result<Self> {
        let store = Builder::new(&bench.pinion, 1).pinned(bench.arguments.server_cpu);
        let store = store.flags(&["--memory", memory]);
        let (server, address) = store.start(&parent.join(memory))?.into_store();
        if !digits.is_empty() {
            stores::split_raw(&bench.pinion, &address, digits)?;
        }
        let client = Client {
            flags: vec!["--through-store".to_owned()],
            keys: bench.keys * KEYS_TIMES,
            ..bench.client(&address)
        };
        // The memtables are full before the first round.
        bench.report(&client, Operation::Put, "--depth 256")?;
        let name = format!("{} at {memory}", crate::cluster::label(digits.len() + 1));
        Ok(Self { name, server, client, latencies_ms: Default::default() })
    }

    fn offer(&mut self, bench: &Bench, rate: f64) -> Result<()> {
        self.server.signal(Signal::CONT)?;
        bench.settle(&self.server)?;
        let flags = format!("--rate {:.0}", rate.ceil());
        let report: Value = bench.report(&self.client, Operation::Put, &flags)?;
        let puts: &Value = &report["latency_us"]["update"];
        eprintln!("  {}: a p90 of {:.0} us", self.name, puts["p90"].as_f64().unwrap_or(f64::NAN));
        for (rounds, name) in self.latencies_ms.iter_mut().zip(PERCENTILES) {
            rounds.push(puts[name].as_f64().context("the client printed no latencies")? / 1e3);
        }
        self.server.signal(Signal::STOP)
    }
}
