//! A bystander's latency beside loads with and without `--low-priority`, and the rates of those
//! loads on an idle store.

use super::Bench;
use super::reads::{self, FAMILY};
use super::trio::{GATEWAY, LEADER, STORES, Trio};
use crate::bounds::{Bound, Verdicts, print_header};
use crate::cost::Cost;
use crate::load::{Client, Interface};
use anyhow::{Context, Result, ensure};
use pinion_harness::figures::median;
use pinion_runtime::executor::block_on;
use pinion_runtime::{now, sleep};
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

const KEYS: u64 = 20_000;
const VALUE_BYTES: usize = 1000;
/// Longer than the time for which a store remembers an ordinary caller.
const WARMUP: Duration = Duration::from_millis(300);
const TIME: Duration = Duration::from_millis(600);
/// The bystander's pauses are random, and at most so long.
const PAUSE_US_MAX: u64 = 3000;
/// The bulk load comes last, because it leaves compactions behind.
const LOADS: [(&str, &str); 3] = [
    ("scans", "raw --workload scan --connections 4 --depth 8"),
    ("flood", "raw --workload a --connections 100 --depth 16"),
    ("bulk load", "raw --workload put --connections 4 --batch 1000"),
];
const CALLS: [&str; 2] = ["get", "put"];
/// A bystander that is at most so much slower than alone meets the floor in any case.
const NEAR_ALONE: f64 = 1.5;

/// Microseconds of the bystander's [`CALLS`].
type Latencies = [Vec<f64>; 2];

/// The figures of all rounds of one load, either with `--low-priority` or without it.
#[derive(Default)]
struct Side {
    latencies: Latencies,
    idle_rates: Vec<f64>,
    contended_rates: Vec<f64>,
}

pub(super) fn run(bench: &Bench<'_>, verdicts: &mut Verdicts) -> Result<()> {
    let trio = Trio::start(bench, [bench.now.as_path(); STORES], &["--memory", "1G"])?;
    let own = |client| Client { pinion: bench.now.clone(), value_bytes: VALUE_BYTES, ..client };
    let direct = own(trio.routing_client(KEYS));
    let forwarded = own(trio.forwarded_client(KEYS));
    direct.fill(Interface::Raw)?;
    print_header("p50 and p99 in us", &["alone", "beside the load", "beside low priority"]);
    let mut rates = Vec::new();
    for (load, line) in LOADS {
        for (route, client, store) in
            [("direct", &direct, LEADER), ("forwarded", &forwarded, GATEWAY)]
        {
            let address = trio.address(store)?;
            let (mut alone, mut sides) = (Latencies::default(), <[Side; 2]>::default());
            for round in 0..bench.arguments.rounds.rounds as usize {
                trio.gather_leaders()?;
                stand_by(address, Duration::ZERO, &mut alone)?;
                for side in [round % 2, 1 - round % 2] {
                    let line = format!("{line}{}", ["", " --low-priority"][side]);
                    sides[side].measure(client, &line, address)?;
                }
            }
            let row = format!("{load}, {route}");
            judge(&row, &alone, &sides, verdicts)?;
            rates.push((row, sides));
        }
    }
    print_header("operations a second", &["idle", "contended", "low, idle", "low, contended"]);
    for (row, sides) in rates {
        let [usual, low] = sides.map(|side| {
            [side.idle_rates, side.contended_rates].map(|it| median(&it).unwrap_or(f64::NAN))
        });
        println!("| {row} | {:.0} | {:.0} | {:.0} | {:.0} |", usual[0], usual[1], low[0], low[1]);
        let row = format!("{row}: rate on an idle store, with the flag / without");
        verdicts.add(row, low[0] / usual[0], Bound::new(0.85, 1.0).of_rate());
    }
    Ok(())
}

impl Side {
    /// Runs the load alone, and then beside the bystander.
    fn measure(&mut self, client: &Client, line: &str, address: SocketAddr) -> Result<()> {
        let (warmup, time) = (WARMUP.as_millis(), TIME.as_millis());
        let line = format!("{line} --no-load --warmup {warmup}ms --duration {time}ms");
        for is_contended in [false, true] {
            let load = client.command(&line)?.stdout(Stdio::piped()).spawn()?;
            if is_contended {
                stand_by(address, WARMUP, &mut self.latencies)?;
            }
            let output = load.wait_with_output()?;
            ensure!(output.status.success(), "`pinion bench {line}` has failed");
            let cost = Cost::parse(&String::from_utf8_lossy(&output.stdout))?;
            ensure!(cost.errors == 0.0, "calls of `pinion bench {line}` have failed");
            let rates = if is_contended { &mut self.contended_rates } else { &mut self.idle_rates };
            rates.push(cost.rate);
        }
        Ok(())
    }
}

/// Makes gets and puts in turn, one at a time, and adds their latencies after the warm-up.
fn stand_by(address: SocketAddr, warmup: Duration, latencies: &mut Latencies) -> Result<()> {
    let measured = block_on(async move {
        let connection = reads::connect(address).await?;
        let (start, mut measured) = (now() + warmup, Latencies::default());
        while now() < start + TIME {
            for (call, measured) in CALLS.into_iter().zip(&mut measured) {
                sleep(Duration::from_micros(fastrand::u64(..PAUSE_US_MAX))).await;
                let begun = now();
                match call {
                    "get" => drop(connection.get(FAMILY, b"bystander").await?),
                    _ => connection.put(FAMILY, b"bystander", &[7; 100], None).await?,
                }
                measured.extend((begun >= start).then(|| begun.elapsed().as_secs_f64() * 1e6));
            }
        }
        anyhow::Ok(measured)
    })??;
    latencies.iter_mut().zip(measured).for_each(|(all, more)| all.extend(more));
    Ok(())
}

fn judge(row: &str, alone: &Latencies, sides: &[Side; 2], verdicts: &mut Verdicts) -> Result<()> {
    for (index, call) in CALLS.into_iter().enumerate() {
        let alone = p50_and_p99(&alone[index])?;
        let usual = p50_and_p99(&sides[0].latencies[index])?;
        let low = p50_and_p99(&sides[1].latencies[index])?;
        let cells = [alone, usual, low].map(|(p50, p99)| format!("{p50:.0}, {p99:.0}"));
        println!("| {call} beside {row} | {} |", cells.join(" | "));
        let (to_usual, to_alone) = (low.0 / usual.0, low.0 / alone.0);
        let name = format!("{call} beside {row}: median with the flag");
        if to_usual > 0.5 && to_alone <= NEAR_ALONE {
            verdicts.add(format!("{name} / alone"), to_alone, Bound::floor(NEAR_ALONE));
        } else {
            verdicts.add(format!("{name} / without"), to_usual, Bound::new(0.5, 0.2));
        }
    }
    Ok(())
}

fn p50_and_p99(latencies: &[f64]) -> Result<(f64, f64)> {
    let mut sorted = latencies.to_vec();
    sorted.sort_by(f64::total_cmp);
    let at = |percent: usize| sorted.get(sorted.len() * percent / 100).copied();
    at(50).zip(at(99)).context("the bystander has made no call")
}
