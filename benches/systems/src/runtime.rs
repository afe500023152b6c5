//! `cargo xtask bench runtime`: the loads whose cost depends most on the runtime, beside an earlier
//! program and an embedded store; reads that ask a quorum; and the pauses that a reader notices.

mod pauses;

use super::bounds::{Bound, Verdicts};
use super::cluster::{Cluster, label};
use super::cost::Cost;
use super::load::Operation::{Get, Put};
use super::load::{Client, Interface, Load};
use super::regions::Filled;
use super::rounds::{Results, RoundsArguments, Systems};
use super::usage::processor_time;
use crate::server::Server;
use crate::shell;
use anyhow::Result;
use clap::{Args, ValueEnum};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const KEYS: u64 = 100_000;
const NOW: &str = "now";
const EARLIER: &str = "earlier";
const EMBEDDED: &str = "embedded";

/// These options choose the programs and the rows.
#[derive(Args)]
pub(crate) struct RuntimeArguments {
    #[command(flatten)]
    rounds: RoundsArguments,
    /// The groups of rows
    #[arg(long, value_enum, value_delimiter = ',', default_value = "memory,disk,quorum")]
    rows: Vec<Rows>,
    /// Also measure this build of examples/embedded.rs
    #[arg(long, value_name = "PATH")]
    embedded: Option<PathBuf>,
    /// Values of 1,000 bytes that a store with 64 MiB of memory gets for the rows `disk`
    #[arg(long, default_value_t = 400_000)]
    records: u64,
}

#[derive(Clone, Copy, ValueEnum)]
enum Rows {
    Memory,
    Disk,
    Quorum,
    FirstRead,
    Stall,
}

pub(super) fn run(arguments: &RuntimeArguments) -> Result<()> {
    let (rounds, directory) = (&arguments.rounds, super::data_folder(None)?);
    let pinion = rounds.program()?;
    let mut programs = vec![(NOW, pinion.clone())];
    programs.extend(rounds.earlier_program()?.map(|earlier| (EARLIER, earlier)));
    let (results, verdicts) = (rounds.results()?, Verdicts::default());
    let mut bench =
        Bench { arguments, pinion, programs, home: directory.path(), results, verdicts };
    for rows in &arguments.rows {
        match rows {
            Rows::Memory => bench.in_memory()?,
            Rows::Disk => bench.beyond_memory()?,
            Rows::Quorum => bench.quorum_reads()?,
            Rows::FirstRead => pauses::first_reads(&bench.programs, bench.home, rounds.rounds)?,
            Rows::Stall => pauses::stalls(&bench.programs, bench.home, rounds.rounds)?,
        }
    }
    bench.results.print()?;
    bench.verdicts.finish("ratio")
}

struct Bench<'a> {
    arguments: &'a RuntimeArguments,
    /// The client of all stores.
    pinion: PathBuf,
    programs: Vec<(&'static str, PathBuf)>,
    home: &'a Path,
    results: Results,
    verdicts: Verdicts,
}

impl Bench<'_> {
    fn in_memory(&mut self) -> Result<()> {
        let mut systems = Systems::default();
        for (name, program) in &self.programs {
            let flags = ["--io", "uring", "--memory", "256M"];
            let cluster = Cluster::start_with(program, &self.home.join(name), 1, &flags)?;
            systems.add(name, self.filled(cluster, 1)?)?;
        }
        if let Some(program) = &self.arguments.embedded {
            let store = Server::start(Command::new(program).env("TMPDIR", self.home))?;
            crate::stores::keep_regions(&self.pinion, &store.1)?;
            systems.add(EMBEDDED, self.filled(Cluster::of(&self.pinion, vec![store]), 1)?)?;
        }
        let both = |(connections, depth)| [Get, Put].map(|it| Load::single(it, connections, depth));
        let loads = [(4, 64), (50, 1), (1, 1)].map(both).concat();
        systems.measure(loads.clone(), self.arguments.rounds.seconds, &mut self.results)?;
        for load in loads {
            let near = Bound::new(1.1, 1.0);
            let bound = if load.connections == 1 { near } else { Bound::new(1.0, 0.9) };
            self.results.judge(&mut self.verdicts, load, [NOW, EARLIER], bound);
            self.results.judge(&mut self.verdicts, load, [EMBEDDED, NOW], near);
        }
        Ok(())
    }

    /// Each round loads a new store, waits for its compactions, and reads from it.
    #[expect(clippy::cast_precision_loss, reason = "the records are few")]
    fn beyond_memory(&mut self) -> Result<()> {
        let (records, seconds) = (self.arguments.records, self.arguments.rounds.seconds);
        let rows = ["load beyond memory", "cold get, 32 in flight"];
        self.results.take_turns(&self.programs, |results, (name, program), _| {
            let flags = ["--io", "uring", "--memory", "64M"];
            let cluster = Cluster::start_with(program, &self.home.join(name), 1, &flags)?;
            let client = Client::new(&self.pinion, &cluster.addresses[0], records);
            let (client, store) = (Client { value_bytes: 1000, ..client }, &cluster.servers[0]);
            let (begun, before) = (Instant::now(), processor_time(store.id())?);
            shell::output(&mut client.command("raw --workload load --batch 100 --connections 8")?)?;
            let rate = records as f64 / begun.elapsed().as_secs_f64();
            store.wait_until_idle()?;
            let time = processor_time(store.id())?.saturating_sub(before);
            results.add(rows[0], name, Cost::new(rate, time.as_secs_f64() * 1e6 / records as f64));
            let (gets, time) = (Load::single(Get, 1, 32), Duration::from_secs(seconds));
            results.add(rows[1], name, client.measure(gets, time, &cluster.servers)?);
            Ok(())
        })?;
        for row in rows {
            let bound = (super::cost::TIME, Bound::new(1.1, 1.0));
            self.results.judge_by(&mut self.verdicts, row, [NOW, EARLIER], bound);
        }
        Ok(())
    }

    fn quorum_reads(&mut self) -> Result<()> {
        let load = Load::single(Get, 4, 64);
        for regions in [1, 64] {
            let mut systems = Systems::default();
            let modes = ["quorum", "lease"];
            let names = modes.map(|mode| format!("{mode}, {}", label(regions)));
            for (mode, name) in modes.into_iter().zip(&names) {
                let settings = self.home.join("settings.toml");
                std::fs::write(&settings, format!("[raft]\nreads = \"{mode}\"\n"))?;
                let flags = ["--config", &settings.display().to_string()];
                let cluster = Cluster::start_with(&self.pinion, &self.home.join(mode), 3, &flags)?;
                systems.add(name, self.filled(cluster, regions)?)?;
            }
            systems.measure(vec![load], self.arguments.rounds.seconds, &mut self.results)?;
            let names = names.each_ref().map(String::as_str);
            self.results.judge(&mut self.verdicts, load, names, Bound::new(2.0, 1.3));
        }
        Ok(())
    }

    fn filled(&self, cluster: Cluster, regions: usize) -> Result<Filled> {
        let filled = Filled::new(&self.pinion, cluster, Interface::Raw, regions.try_into()?, KEYS)?;
        filled.cluster.servers[0].wait_until_idle()?;
        Ok(filled)
    }
}
