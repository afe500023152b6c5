//! `cargo xtask bench callers`: what a call costs a program on tokio, in Go or in Python, and what
//! it costs the store. It runs programs of benches/clients, beside redis-rs or an earlier commit.

mod import;
mod rows;

use self::rows::{Base, ROWS, Row};
use crate::bounds::Verdicts;
use crate::clients::{Job, Language, Program, Values};
use crate::cluster::Builder;
use crate::cost::{CLIENT_TIME, Figure, RATE, TIME};
use crate::resp::Product;
use crate::rounds::{Results, existing};
use crate::server::Server;
use crate::workspace::Tree;
use crate::{data_folder, shell, stores};
use anyhow::{Result, ensure};
use clap::{Args, value_parser};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The count that a row bounds.
const COUNT: Figure = Figure("allocations or tries", 2, |it| it.count);
const ACCOUNTS: usize = 64_000;

/// The rows to measure.
#[derive(Args)]
pub(crate) struct CallersArguments {
    /// Rows, or the beginnings of their names, such as `go-read` or `tokio`. By default all
    #[arg(value_name = "ROW")]
    rows: Vec<String>,
    /// The earlier commit, with its store and its clients
    #[arg(long, value_name = "COMMIT")]
    against: String,
    /// Measure this `pinion` program. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// The same for the earlier commit
    #[arg(long, value_name = "PATH")]
    against_program: Option<PathBuf>,
    /// Rounds; the medians count
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// The processor of the stores and of Valkey
    #[arg(long, default_value_t = 0)]
    server_cpu: usize,
    /// The processor of the measuring programs
    #[arg(long, default_value_t = 1)]
    client_cpu: usize,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// A commit's store, and its measuring programs by their languages.
struct Release {
    pinion: PathBuf,
    programs: BTreeMap<&'static str, Program>,
}

/// A measuring program and its server.
struct Side<'a> {
    program: &'a Program,
    library: &'a str,
    server: Server,
    address: String,
}

/// Measures the chosen rows. Fails if a floor is missed.
pub(crate) fn run(arguments: &CallersArguments) -> Result<()> {
    let names = || ROWS.iter().map(|row| row.name).chain([import::ROW]);
    for wanted in &arguments.rows {
        let known: Vec<&str> = names().collect();
        let is_known = known.iter().any(|name| name.starts_with(wanted));
        ensure!(is_known, "there is no row {wanted}, but {}", known.join(", "));
    }
    let is_chosen = |name: &str| {
        arguments.rows.is_empty() || arguments.rows.iter().any(|it| name.starts_with(it))
    };
    let rows: Vec<&Row> = ROWS.iter().filter(|row| is_chosen(row.name)).collect();
    let now: Release = Release::build(&Tree::here(), arguments.program.as_deref(), &rows)?;
    let earlier: Tree = Tree::at(&arguments.against)?;
    let before: Release = Release::build(&earlier, arguments.against_program.as_deref(), &rows)?;
    let mut results = Results::new(arguments.rounds as usize, &[CLIENT_TIME, TIME, RATE, COUNT])?;
    let mut verdicts = Verdicts::default();
    for row in rows {
        for &regions in row.regions {
            measure(arguments, (row, regions), [&now, &before], (&mut results, &mut verdicts))?;
        }
    }
    results.print()?;
    if is_chosen(import::ROW) {
        import::run(arguments, &now.pinion, &mut verdicts)?;
    }
    verdicts.finish("figure")
}

impl Release {
    fn build(tree: &Tree, named: Option<&Path>, rows: &[&Row]) -> Result<Self> {
        let pinion = named.map_or_else(|| tree.build_release("pinion", "pinion"), existing)?;
        let mut programs: BTreeMap<&str, Program> = BTreeMap::new();
        for language in Language::all()? {
            if let Some(row) = rows.iter().find(|row| row.language == language.name) {
                programs.insert(row.language, language.build_in(tree)?);
            }
        }
        Ok(Self { pinion, programs })
    }

    fn side<'a>(
        &'a self,
        row: &Row,
        cpu: usize,
        regions: usize,
        folder: &Path,
    ) -> Result<Side<'a>> {
        let (server, address) = start_store(&self.pinion, (cpu, &[]), folder, regions)?;
        let accounts = folder.with_extension("csv");
        import::write_accounts(&accounts, 0..ACCOUNTS, "1000")?;
        shell::output(import::command(&self.pinion, &address).arg(accounts))?;
        Ok(Side { program: &self.programs[row.language], library: row.library, server, address })
    }
}

/// A store of one core, whose accounts are in so many equal regions.
fn start_store(
    pinion: &Path,
    (cpu, flags): (usize, &[&str]),
    folder: &Path,
    regions: usize,
) -> Result<stores::Store> {
    let store = Builder::new(pinion, 1).pinned(cpu).flags(flags);
    let (server, address) = store.start(folder)?.into_store();
    if regions > 1 {
        let borders = (1..regions).map(|region| import::account(region * ACCOUNTS / regions));
        let split: [&str; 5] = ["cluster", "--connect", &address, "split", "--txn"];
        shell::output(Command::new(pinion).args(split).args(borders))?;
    }
    Ok((server, address))
}

fn measure(
    arguments: &CallersArguments,
    (row, regions): (&Row, usize),
    [now, before]: [&Release; 2],
    (results, verdicts): (&mut Results, &mut Verdicts),
) -> Result<()> {
    let data: tempfile::TempDir = data_folder(arguments.directory.as_deref())?;
    let cpu = arguments.server_cpu;
    let ours: Side<'_> = now.side(row, cpu, regions, &data.path().join("now"))?;
    let folder = data.path().join("base");
    let base: (&str, Side<'_>) = match row.base {
        Base::Before => ("before", before.side(row, cpu, regions, &folder)?),
        Base::Valkey(library) => {
            let (server, port) = Product::Valkey.install()?.start(cpu, &folder)?;
            let address = format!("127.0.0.1:{port}");
            (library, Side { program: ours.program, library, server, address })
        }
    };
    let names: [&str; 2] = ["now", base.0];
    let label = format!("{}, {}", row.name, crate::cluster::label(regions));
    let values = &Values::compared(data.path())?;
    results.compare(&label, &[("now", ours), base], |side, round| {
        let job = Job {
            side: side.library,
            address: &side.address,
            operation: row.operation,
            in_flight: row.in_flight,
            count: row.count,
            values,
            counted: row.counted.map(|(name, _)| name),
        };
        if round == 1 && row.operation == "get" {
            side.program.fill(&job)?;
        }
        side.program.measure(arguments.client_cpu, &job, &side.server)
    })?;
    for &ratio in row.ratios {
        results.judge_by(verdicts, &label, names, ratio);
    }
    if let Some(((name, bound), count)) = row.counted.zip(results.median(&label, "now", COUNT)) {
        verdicts.add(format!("{label}: {name}"), count, bound);
    }
    Ok(())
}
