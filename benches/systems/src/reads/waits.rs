//! The rows of `bench reads` in which a rare reader meets a bulk writer.
//!
//! Their bounds do not refer to an earlier program, so only the present one is measured. Each round
//! has a new store with two raw regions on one core: one is written, and the other is quiet. A wait
//! is the caller's, on an open connection, so it is an upper bound of the store's time.

use super::stores::Stores;
use super::{Bench, NOW, Row};
use crate::bounds::{Bound, Verdicts};
use crate::cost::{Cost, Figure, P50};
use crate::load::{Interface, VALUE_BYTES};
use crate::rounds::Results;
use crate::server::Server;
use crate::usage::processor_time;
use anyhow::{Context, Result, ensure};
use pinion_capnp::{Client as Connection, Scan};
use pinion_harness::figures::median;
use pinion_runtime::sleep;
use pinion_types::ColumnFamily;
use std::process::Stdio;
use std::time::{Duration, Instant};

/// With this memory a memtable has its largest default size, and holds the whole burst.
const MEMORY_MIB: u32 = 2048;
const BURST_KEYS: u32 = 350_000;
const WRITTEN_KEYS: u32 = 1_000_000;
const WRITER: &str =
    "raw --workload put --no-load --batch 64 --connections 1 --depth 128 --duration 1h";
/// The readers' keys begin so in the written and in the quiet region, which meet at `BORDER`.
const WRITTEN: &str = "user5";
const BORDER: &str = "v";
const QUIET: &str = "w";
const SCAN_PAIRS: usize = 10;
/// The reads of the written region in a round, one a second.
const RARE_READS: usize = 5;
/// The quiet region is read more often, which makes its median more exact.
const QUIET_READS_A_SECOND: u32 = 9;
const SLOWEST: Figure = Figure("slowest in us", 0, |it| it.max_us);

#[derive(Clone, Copy)]
enum ReadKind {
    Get,
    Scan,
}

pub(super) fn measure(bench: &Bench, verdicts: &mut Verdicts) -> Result<()> {
    let mut results = Results::new(bench.arguments.rounds.rounds as usize, &[P50, SLOWEST])?;
    if bench.has(Row::FirstGet) {
        let row = "the first get after a burst of puts";
        results.compare(row, &[(NOW, ())], |(), _| first_get(bench))?;
        let wait_ms = results.median(row, NOW, P50).context("no round")? / 1e3;
        verdicts.add(format!("{row}: ms"), wait_ms, Bound::new(5.0, 1.0).exact());
    }
    if bench.has(Row::RareGet) {
        let row = "a get beside a writer";
        let [written, quiet] = beside_writer(bench, ReadKind::Get, row, &mut results, verdicts)?;
        let bound = Bound::new(2.0, 1.2).exact();
        verdicts.add(format!("{row}: written / quiet region"), written / quiet, bound);
    }
    if bench.has(Row::RareScan) {
        let row = "a scan of ten keys beside a writer";
        let [written, quiet] = beside_writer(bench, ReadKind::Scan, row, &mut results, verdicts)?;
        let (more_ms, bound) = ((written - quiet) / 1e3, Bound::new(50.0, 5.0).exact());
        verdicts.add(format!("{row}: ms more than in the quiet region"), more_ms, bound);
    }
    results.print()
}

/// The key that is read is older than all puts of the burst.
fn first_get(bench: &Bench) -> Result<Cost> {
    let stores = start(bench, BURST_KEYS)?;
    stores.client.fill(Interface::Raw)?;
    stores.on_connection(async |connection| {
        ReadKind::Get.wait_us(&connection, QUIET).await?;
        Ok(summary(&[ReadKind::Get.wait_us(&connection, WRITTEN).await?]))
    })
}

/// Returns the median waits in the written and in the quiet region, in microseconds.
fn beside_writer(
    bench: &Bench,
    read: ReadKind,
    row: &str,
    results: &mut Results,
    verdicts: &mut Verdicts,
) -> Result<[f64; 2]> {
    let regions = ["written region", "quiet region"];
    let mut shares = Vec::new();
    results.take_turns(&[()], |results, (), _| {
        let stores = start(bench, WRITTEN_KEYS)?;
        let store = stores.cluster.servers[0].id();
        let mut writer = Server::spawn(stores.client.command(WRITER)?.stdout(Stdio::null()))?;
        let (begun, before) = (Instant::now(), processor_time(store)?);
        let waits = stores.on_connection(async move |it| read.in_both_regions(&it).await)?;
        let busy = processor_time(store)?.saturating_sub(before);
        shares.push(busy.div_duration_f64(begun.elapsed()));
        writer.check_running().context("the writer has ended")?;
        for (region, waits) in regions.into_iter().zip(waits) {
            results.add(row, region, summary(&waits));
        }
        Ok(())
    })?;
    let share = median(&shares).context("no round")?;
    let saturated = Bound::aim(0.9).of_rate();
    verdicts.add(format!("{row}: the store's share of its processor"), share, saturated);
    Ok(regions.map(|region| results.median(row, region, P50).unwrap_or(f64::NAN)))
}

fn start(bench: &Bench, keys: u32) -> Result<Stores> {
    let stores = Stores::one(bench, &bench.now, MEMORY_MIB, bench.scaled(keys))?;
    stores.pinion(&format!("cluster split {BORDER}"))?;
    stores.on_connection(async |connection| {
        for region in [WRITTEN, QUIET] {
            for index in 0..SCAN_PAIRS {
                let key = format!("{region}{index}");
                let (key, value) = (key.as_bytes(), [0; VALUE_BYTES]);
                connection.put(ColumnFamily::Default, key, &value, None).await?;
            }
        }
        Ok(())
    })?;
    Ok(stores)
}

impl ReadKind {
    /// Returns the waits in the written and in the quiet region.
    async fn in_both_regions(self, connection: &Connection) -> Result<[Vec<f64>; 2]> {
        let pause = Duration::from_secs(1) / (QUIET_READS_A_SECOND + 1);
        let (mut written, mut quiet) = (Vec::new(), Vec::new());
        for _ in 0..RARE_READS {
            for _ in 0..QUIET_READS_A_SECOND {
                sleep(pause).await;
                quiet.push(self.wait_us(connection, QUIET).await?);
            }
            sleep(pause).await;
            written.push(self.wait_us(connection, WRITTEN).await?);
        }
        Ok([written, quiet])
    }

    /// Reads from the first of a region's keys on, and checks the answer.
    async fn wait_us(self, connection: &Connection, region: &str) -> Result<f64> {
        let start = format!("{region}0").into_bytes();
        let begun = Instant::now();
        let is_whole = match self {
            Self::Get => connection.get(ColumnFamily::Default, &start).await?.is_some(),
            Self::Scan => {
                let scan = Scan { start, limit: SCAN_PAIRS, ..Scan::default() };
                connection.scan(scan).await?.pairs.len() == SCAN_PAIRS
            }
        };
        ensure!(is_whole, "a read at {region} lacks a pair");
        Ok(begun.elapsed().as_secs_f64() * 1e6)
    }
}

fn summary(waits_us: &[f64]) -> Cost {
    let p50_us = median(waits_us).unwrap_or(f64::NAN);
    let max_us = waits_us.iter().copied().fold(f64::NAN, f64::max);
    Cost { p50_us, max_us, ..Cost::default() }
}
