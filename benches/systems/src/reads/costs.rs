//! The rows of `bench reads` that compare the processor time of two programs' stores.

use super::stores::Stores;
use super::{Bench, EARLIER, NOW, Row};
use crate::bounds::{Bound, Verdicts};
use crate::cost::{Cost, Figure, RATE, TIME};
use crate::load::{Client, Interface, with_retries};
use crate::rounds::Results;
use anyhow::{Context, Result, bail, ensure};
use pinion_capnp::Scan;

const PAIR_BYTES: u32 = 120;
/// So many pairs fill two memtables of a store with this memory, and its cache holds all of them.
const CACHED_KEYS: u32 = 300_000;
const CACHED_MEMORY_MIB: u32 = 256;
/// The puts of one round. Both programs get the same number, and so make the same flushes.
const PUTS: u32 = 800_000;
const LOADED_KEYS: u32 = 2_000_000;
const LOADED_MEMORY_MIB: u32 = 128;
const COLD_KEYS_FOR_A_MIB: u32 = (30 << 20) / PAIR_BYTES;
/// A store with this memory loads the cold data, because that takes less time.
const LOADER_MEMORY_MIB: u32 = 2048;
const LONG_SCAN_PAIRS: u32 = 8192;
const SHORT_SCAN_PAIRS: u32 = 10;
const WARMUPS_MAX: u32 = 20;

const PIPELINED: &str = "--connections 4 --depth 64";
const LOAD: &str = "raw --workload load --batch 250 --connections 4 --depth 4";
/// The bound of a row that must not get more expensive.
const NO_MORE: Bound = Bound::new(1.03, 1.0);
const READ_BYTES: Figure = Figure("bytes read from disk", 1, |it| it.read_bytes);

type Sides = Vec<(&'static str, Stores)>;

struct Comparison<'a> {
    bench: &'a Bench<'a>,
    results: Results,
    verdicts: &'a mut Verdicts,
}

pub(super) fn measure(bench: &Bench, verdicts: &mut Verdicts) -> Result<()> {
    let results = Results::new(bench.arguments.rounds.rounds as usize, &[TIME, RATE, READ_BYTES])?;
    let mut comparison = Comparison { bench, results, verdicts };
    let measured = comparison.measure_all();
    comparison.results.print().and(measured)
}

impl Comparison<'_> {
    fn measure_all(&mut self) -> Result<()> {
        let has_any = |rows: &[Row]| rows.iter().any(|&row| self.bench.has(row));
        let is_cached = has_any(&[Row::Scan, Row::ShortScan, Row::Get, Row::Put, Row::A]);
        let is_cold = has_any(&[Row::ColdGet, Row::LoneColdGet]);
        if is_cached {
            self.in_memory()?;
        }
        if self.bench.has(Row::TxnScan) {
            self.forwarded_scans()?;
        }
        if self.bench.has(Row::Load) {
            self.load()?;
        }
        if is_cold {
            self.cold_gets()?;
        }
        Ok(())
    }

    /// The reads come first, so that both programs read the same tables.
    fn in_memory(&mut self) -> Result<()> {
        let (keys, puts) = (self.bench.scaled(CACHED_KEYS), self.bench.scaled(PUTS));
        let mut sides = Sides::new();
        for (name, program) in self.bench.programs() {
            let stores = Stores::one(self.bench, program, CACHED_MEMORY_MIB, keys)?;
            stores.cost_of(&stores.client, LOAD)?;
            read_all_in_full_pages(&stores, keys)?;
            sides.push((name, stores));
        }
        let time = self.duration_flag();
        if self.bench.has(Row::Scan) {
            let line = format!("raw --connections 2 {time}");
            self.compare("a pair of a long raw scan", Bound::new(0.7, 0.45), &sides, |stores| {
                let cost = scans(stores, stores.client.clone(), LONG_SCAN_PAIRS, &line)?;
                Ok(for_a_pair(cost, keys))
            })?;
        }
        if self.bench.has(Row::ShortScan) {
            let line = format!("raw --connections 4 --depth 16 {time}");
            self.compare("a scan of ten keys", NO_MORE, &sides, |stores| {
                scans(stores, stores.client.clone(), SHORT_SCAN_PAIRS, &line)
            })?;
        }
        for (row, name, workload) in [
            (Row::Get, "a cached get, pipelined", format!("get {time}")),
            (Row::Put, "a put, pipelined", format!("put --operations {puts}")),
            (Row::A, "workload a, pipelined", format!("a --operations {puts}")),
        ] {
            if self.bench.has(row) {
                let line = format!("raw --workload {workload} {PIPELINED}");
                self.compare(name, NO_MORE, &sides, |it| it.cost_of(&it.client, &line))?;
            }
        }
        Ok(())
    }

    fn forwarded_scans(&mut self) -> Result<()> {
        let keys = self.bench.scaled(CACHED_KEYS);
        let line = format!("txn --through-store --connections 2 {}", self.duration_flag());
        let measure = |stores: &Stores| {
            let leaders = stores.cluster.leaders(Interface::Txn)?;
            let (_, leader) = leaders.first().context("no region has transactional keys")?;
            // The ids of the stores count from 1, so this is the store after the leader.
            let address = stores.cluster.addresses[usize::try_from(leader % 3)?].clone();
            let client = Client { address, ..stores.client.clone() };
            let cost = scans(stores, client, LONG_SCAN_PAIRS, &line)?;
            ensure!(stores.cluster.leaders(Interface::Txn)? == leaders, "the leader has changed");
            Ok(for_a_pair(cost, keys))
        };
        let mut sides = Sides::new();
        for (name, program) in self.bench.programs() {
            let stores = Stores::three(self.bench, program, CACHED_MEMORY_MIB, keys)?;
            stores.client.fill(Interface::Txn)?;
            stores.wait_until_idle()?;
            fill_cache(|| with_retries(|| measure(&stores)))?;
            sides.push((name, stores));
        }
        let row = "a pair of a long transactional scan, forwarded";
        self.compare(row, Bound::new(0.7, 0.35), &sides, |it| with_retries(|| measure(it)))
    }

    /// Each round has new stores.
    fn load(&mut self) -> Result<()> {
        let bench = self.bench;
        self.compare("a key of a load beyond memory", NO_MORE, &bench.programs(), |program| {
            let stores = Stores::one(bench, program, LOADED_MEMORY_MIB, bench.scaled(LOADED_KEYS))?;
            stores.cost_of(&stores.client, LOAD)
        })
    }

    /// The earlier program writes the data, since each program opens what an earlier one wrote.
    fn cold_gets(&mut self) -> Result<()> {
        let memory_mib = self.bench.arguments.cold_memory;
        let keys = self.bench.scaled(memory_mib.saturating_mul(COLD_KEYS_FOR_A_MIB));
        eprintln!("loading {keys} keys");
        let loader = Stores::one(self.bench, self.bench.client(), LOADER_MEMORY_MIB, keys)?;
        loader.cost_of(&loader.client, LOAD)?;
        let sides = loader.copy_for_each_program(self.bench, memory_mib)?;
        let time = self.duration_flag();
        let [many, lone] = ["--connections 4 --depth 8", "--connections 1"]
            .map(|callers| format!("raw --workload get {callers} {time}"));
        for (_, stores) in &sides {
            // This brings the filters and the indexes into the cache.
            stores.cost_of(&stores.client, &many)?;
        }
        for (row, name, bound, line) in [
            (Row::ColdGet, "a cold get, 32 in flight", Bound::new(0.8, 0.6), many),
            (Row::LoneColdGet, "a lone cold get", NO_MORE, lone),
        ] {
            if self.bench.has(row) {
                self.compare(name, bound, &sides, |it| it.cost_of(&it.client, &line))?;
            }
        }
        Ok(())
    }

    fn compare<Side>(
        &mut self,
        row: &str,
        bound: Bound,
        sides: &[(&str, Side)],
        measure: impl Fn(&Side) -> Result<Cost>,
    ) -> Result<()> {
        self.results.compare(row, sides, |side, _| measure(side))?;
        self.results.judge_by(self.verdicts, row, [NOW, EARLIER], (TIME, bound.exact()));
        Ok(())
    }

    fn duration_flag(&self) -> String {
        format!("--duration {}s", self.bench.arguments.rounds.seconds)
    }
}

/// Fills the cache. `pinion bench` does not count the pairs of a page, so this checks them.
fn read_all_in_full_pages(stores: &Stores, keys: u32) -> Result<()> {
    stores.on_connection(async move |connection| {
        let (mut next, mut left) = (Some(Vec::new()), keys as usize);
        while let Some(start) = next {
            let limit = LONG_SCAN_PAIRS as usize;
            let page = connection.scan(Scan { start, limit, ..Scan::default() }).await?;
            ensure!(page.pairs.len() == limit.min(left), "a page has {} pairs", page.pairs.len());
            left -= page.pairs.len();
            next = page.resume;
        }
        ensure!(left == 0, "a scan lacks {left} keys");
        Ok(())
    })
}

/// Repeats a load until it reads less than a byte from the disk for an operation.
fn fill_cache(load: impl Fn() -> Result<Cost>) -> Result<()> {
    for _ in 0..WARMUPS_MAX {
        if load()?.read_bytes < 1.0 {
            return Ok(());
        }
    }
    bail!("the stores still read from the disk after {WARMUPS_MAX} loads")
}

fn scans(stores: &Stores, client: Client, pairs: u32, line: &str) -> Result<Cost> {
    stores.cost_of(&Client { flags: stores.scans_of(pairs)?, ..client }, line)
}

/// Divides the cost of a long scan among its pairs.
fn for_a_pair(mut cost: Cost, keys: u32) -> Cost {
    let pairs = mean_pairs(LONG_SCAN_PAIRS, keys);
    cost.rate *= pairs;
    cost.usage.server_us /= pairs;
    cost.read_bytes /= pairs;
    cost
}

/// The mean length of a scan from a random key on. Those that start near the end are shorter.
fn mean_pairs(limit: u32, keys: u32) -> f64 {
    let limit = f64::from(limit.min(keys));
    limit - limit * (limit - 1.0) / 2.0 / f64::from(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scans_that_start_near_the_end_have_fewer_pairs() {
        for (limit, keys) in [(1, 10), (4, 10), (10, 10), (20, 10)] {
            let all: u32 = (0..keys).map(|start| limit.min(keys - start)).sum();
            assert!((mean_pairs(limit, keys) - f64::from(all) / f64::from(keys)).abs() < 1e-9);
        }
    }
}
