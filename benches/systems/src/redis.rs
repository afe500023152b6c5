//! `cargo xtask bench redis`: the server beside Redis with `appendfsync always`.
//!
//! These are more rows for the servers of [`super::valkey`]. Each table gets new servers.

pub(crate) mod client;
mod slow_disk;

use super::against::AgainstArguments;
use super::bounds::{Bound, Verdicts};
use super::cluster::Cluster;
use super::cost::{Figure, P50, P99, P999, RATE, STOLEN, TIME};
use super::load::Operation::{Get, Put};
use super::load::{Client, Load};
use super::resp::{Caller, Installed, Product};
use super::rounds::{Results, System, Systems};
use super::valkey::{OURS, Peer, Place, Store};
use crate::dist::ProgramArguments;
use crate::setup;
use anyhow::Result;
use clap::{Args, ValueEnum};
use slow_disk::SlowDisk;
use std::path::Path;
use std::time::Duration;

const PEER: &str = "Redis";
/// Calls that may be in flight on each connection of an open loop: so many that a pause delays no
/// later call on the client's side.
const OPEN_DEPTH: u32 = 8;
/// Our p99 in an open loop, in the runs without stolen time.
const OPEN_P99_US: Bound = Bound::under(2000.0);

const CLIENT: Figure = Figure("the client's", 1, |it| it.usage.client_us);
const WRITES: Figure = Figure("writes a put", 3, |it| it.usage.writes);
const FLUSHES: Figure = Figure("flushes a put", 3, |it| it.usage.flushes);
const MAX: Figure = Figure("max in us", 0, |it| it.max_us);
const SINGLE_PUTS: &[Figure] = &[RATE, P50, P99, P999, TIME, CLIENT, WRITES, FLUSHES, STOLEN];

/// What is run, and where.
#[derive(Args)]
#[command(mut_arg("program", |program| program.conflicts_with("against")))]
pub(crate) struct RedisArguments {
    /// The tables to measure, with commas between them
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "mixed,closed,open",
        conflicts_with = "against"
    )]
    tables: Vec<Table>,
    #[command(flatten)]
    pub(crate) program: ProgramArguments,
    /// Alternating runs; the medians count
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Commands of each Redis row of the mixed table; eight times as many where they go in batches
    #[arg(long, default_value_t = 300_000)]
    requests: u32,
    /// Different keys
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Seconds of every other row
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    against: AgainstArguments,
}

/// A group of rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Table {
    /// Puts and gets, alone and in batches
    Mixed,
    /// Single puts by 1, 4, 16 and 50 clients that each wait for their reply
    Closed,
    /// 6,000 and 18,000 single puts a second
    Open,
    /// Single puts by 50 and 500 clients, with 1 ms a write and 3,000 writes a second; needs root
    SlowDisk,
}

impl Table {
    /// Each load, with the aims for our figures relative to those of Redis.
    fn rows(self) -> Vec<(Load, Vec<(Figure, Bound)>)> {
        let rate = |aim| (RATE, Bound::aim(aim).of_rate());
        let [p99, p999, time] = [P99, P999, TIME].map(|figure| (figure, Bound::aim(1.0)));
        let puts = |clients| Load::single(Put, clients, 1);
        let open = |rate| Load { depth: OPEN_DEPTH, rate: Some(rate), ..puts(50) };
        match self {
            // Gets come first, so that two of our programs read the same data. After the puts, the
            // one that writes faster would have more versions to search and more to flush.
            Self::Mixed => vec![
                (Load::single(Get, 50, 1), vec![rate(0.8)]),
                (Load { connections: 50, ..Load::batched(Get) }, vec![rate(1.0)]),
                (Load::single(Get, 4, 16), vec![]),
                (puts(50), vec![rate(1.0)]),
                (Load { connections: 50, ..Load::batched(Put) }, vec![rate(1.0)]),
                (Load::single(Put, 4, 16), vec![]),
            ],
            Self::Closed => {
                [1, 4, 16, 50].map(|it| (puts(it), vec![rate(1.1), p99, p999, time])).into()
            }
            Self::Open => [6_000, 18_000].map(|it| (open(it), vec![p99])).into(),
            Self::SlowDisk => [50, 500].map(|it| (puts(it), vec![rate(1.0)])).into(),
        }
    }

    fn loads(self) -> Vec<Load> {
        self.rows().into_iter().map(|(load, _)| load).collect()
    }

    fn judge(self, results: &Results) -> Verdicts {
        let mut verdicts = Verdicts::default();
        for (load, aims) in self.rows() {
            for aim in aims {
                results.judge_by(&mut verdicts, load, [OURS, PEER], aim);
            }
            if self == Self::Open {
                results.judge_quiet(&mut verdicts, &load.to_string(), OURS, OPEN_P99_US);
            }
        }
        verdicts
    }
}

pub(crate) fn run(arguments: &RedisArguments) -> Result<()> {
    setup::debian(&["util-linux"])?;
    let folder = super::data_folder(arguments.place.directory.as_deref())?;
    let rates = |pinion: &Path| {
        let store = arguments.store(Table::Mixed, pinion, folder.path())?;
        let time = Duration::from_secs(arguments.seconds);
        let rate = |load: Load| Ok((load.to_string(), store.measure(load, time)?.rate));
        Table::Mixed.loads().into_iter().map(rate).collect()
    };
    if arguments.against.run(|tree| tree.build_release("pinion", "pinion", &[]), rates)? {
        return Ok(());
    }
    let (pinion, peer) = (arguments.program.path()?, Product::Redis.install()?);
    println!("The peer is {}.", peer.name);
    for &table in &arguments.tables {
        let disk = (table == Table::SlowDisk).then(|| SlowDisk::make(folder.path())).transpose()?;
        let data = disk.as_ref().map_or(folder.path(), |disk| &disk.mounted);
        let results = arguments.measure(table, &pinion, &peer, data)?;
        if let Some(disk) = &disk {
            println!("\n{}", disk.speed);
        }
        results.print()?;
        table.judge(&results).finish("figure")?;
        let single_puts = results.median(Load::single(Put, 50, 1), OURS, RATE);
        if let (Table::Mixed, Some(rate)) = (table, single_puts) {
            arguments.half_load(&pinion, data, rate / 2.0)?;
        }
    }
    Ok(())
}

impl RedisArguments {
    fn store(&self, table: Table, pinion: &Path, data: &Path) -> Result<Store> {
        let mut store = Store::start(&self.place, self.keys, pinion, &data.join("pinion"))?;
        store.client = store.client.reporting("redis", format!("{table:?}").to_lowercase());
        Ok(store)
    }

    fn measure(&self, of: Table, pinion: &Path, peer: &Installed, data: &Path) -> Result<Results> {
        let (caller, columns) = match of {
            Table::Mixed => (Caller::Counted(self.requests), &[RATE, TIME][..]),
            _ => (Caller::Single, SINGLE_PUTS),
        };
        let mut systems = Systems::default();
        systems.add(OURS, self.store(of, pinion, data)?)?;
        let mut peer = Peer::start(&self.place, self.keys, peer, &data.join("redis"))?;
        peer.client.caller = caller;
        systems.add(PEER, peer)?;
        // These servers must not pay for the removal of the previous servers' files.
        rustix::fs::syncfs(std::fs::File::open(data)?)?;
        let mut results = Results::new(self.runs, columns)?;
        systems.measure(of.loads(), self.seconds, &mut results).map(|()| results)
    }

    /// What a user feels is what a store does that is not driven as fast as it goes. Here both run
    /// where they like: a processor that the kernel keeps for some milliseconds would be most of
    /// what is measured.
    fn half_load(&self, pinion: &Path, data: &Path, rate: f64) -> Result<()> {
        let line =
            format!("raw --workload put --connections 50 --depth {OPEN_DEPTH} --rate {rate:.0}");
        let mut results = Results::new(self.runs, &[RATE, P50, P99, P999, MAX])?;
        results.compare("single puts at half of their rate", &[(OURS, pinion)], |pinion, _| {
            let cluster = Cluster::start(pinion, &data.join("pinion"), 1)?;
            let client = Client::new(pinion, &cluster.addresses[0], self.keys);
            let time = Duration::from_secs(self.seconds);
            client.reporting("redis", "unpinned".into()).run(&line, time, &cluster.servers)
        })?;
        results.print()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cost::Cost;

    fn redis() -> Cost {
        Cost { p99_us: 3000.0, p999_us: 5000.0, ..Cost::new(1000.0, 50.0) }
    }

    fn kept(table: Table, ours: &[Cost]) -> Vec<bool> {
        let (mut results, load) = (Results::new(1, &[]).unwrap(), table.loads()[0]);
        results.add(load, PEER, redis());
        for &cost in ours {
            results.add(load, OURS, cost);
        }
        table.judge(&results).met()
    }

    #[test]
    fn a_closed_loop_has_four_bounds() {
        let mut good = Cost { rate: 1100.0, ..redis() };
        let kept = |run| kept(Table::Closed, &[run]);
        assert_eq!(kept(Cost { rate: 1099.0, ..good }), [false, true, true, true]);
        assert_eq!(kept(Cost { p99_us: 3001.0, ..good }), [true, false, true, true]);
        assert_eq!(kept(Cost { p999_us: 5001.0, ..good }), [true, true, false, true]);
        good.usage.server_us = 51.0;
        assert_eq!(kept(good), [true, true, true, false]);
    }

    #[test]
    fn stolen_time_excuses_only_the_absolute_bound() {
        let quiet = |p99_us| Cost { p99_us, ..redis() };
        let mut stolen = quiet(9000.0);
        stolen.usage.stolen_percent = 5.0;
        assert_eq!(kept(Table::Open, &[quiet(2000.0)]), [true, false]);
        assert_eq!(kept(Table::Open, &[stolen]), [false]);
        assert_eq!(kept(Table::Open, &[stolen, stolen, quiet(1999.0)]), [false, true]);
    }

    #[test]
    fn the_median_rate_decides_on_the_slow_disk() {
        let kept = |rates: [f64; 3]| kept(Table::SlowDisk, &rates.map(|it| Cost::new(it, 1.0)));
        assert_eq!(kept([1.0, 1000.0, 1000.0]), [true]);
        assert_eq!(kept([9000.0, 999.0, 999.0]), [false]);
    }
}
