//! `cargo xtask bench tls`: what TLS and a role with a prefix add to a store's processor time.

use super::bounds::{Bound, Verdicts, print_header};
use super::load::{Client, Load, Operation};
use super::rounds::named_or_release;
use crate::server::Server;
use crate::shell;
use anyhow::Result;
use clap::Args;
use pinion_harness::figures::median;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const KEYS: u64 = 100_000;

/// What is run, and where.
#[derive(Args)]
pub(crate) struct TlsArguments {
    /// Measure this `pinion` program. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Rounds; the medians count
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// A store of one core, and how its client connects.
struct Side {
    server: [Server; 1],
    client: Client,
    flags: Vec<String>,
}

pub(super) fn run(arguments: &TlsArguments) -> Result<()> {
    let pinion = named_or_release(arguments.program.as_deref())?;
    let directory = super::data_folder(arguments.directory.as_deref())?;
    let start = |is_secure| Side::start(&pinion, directory.path(), is_secure);
    let (sides, time) = ([start(false)?, start(true)?], Duration::from_secs(arguments.seconds));
    let operations = [Operation::Get, Operation::Put];
    let loads = [operations.map(|it| Load::single(it, 4, 64)), operations.map(Load::batched)];
    let (mut verdicts, mut rows) = (Verdicts::default(), Vec::new());
    for load in loads.into_iter().flatten() {
        // A new store writes its first log segments with zeros.
        sides.iter().try_for_each(|side| side.measure(load, time).map(drop))?;
        let mut costs = [Vec::new(), Vec::new()];
        for _ in 0..arguments.rounds {
            for (side, costs) in sides.iter().zip(&mut costs) {
                costs.push(side.measure(load, time)?);
            }
        }
        eprintln!("{load}: {costs:.2?} us");
        let [plain, secure] = costs.map(|costs| median(&costs).unwrap_or(f64::NAN));
        rows.push(format!("| {load} | {plain:.2} us | {secure:.2} us |"));
        verdicts.add(load.to_string(), secure / plain, Bound::new(1.35, 1.1));
    }
    print_header("processor time of the store for a key", &["plain", "TLS and a prefix"]);
    println!("{}", rows.join("\n"));
    verdicts.finish("TLS and a prefix / plain")
}

impl Side {
    fn start(pinion: &Path, home: &Path, is_secure: bool) -> Result<Self> {
        let command = |line: &str| {
            let mut command = Command::new(pinion);
            command.args(line.split(' ')).current_dir(home);
            command
        };
        let (name, init) = if is_secure { ("secure", " --secure") } else { ("plain", "") };
        shell::output(&mut command(&format!("init --data-dir {name}{init}")))?;
        let server = "server --cpus none --cores 1 --memory 256M --log-level error --data-dir";
        let (server, address) = Server::start(command(server).arg(name))?;
        let mut flags = Vec::new();
        if is_secure {
            for line in ["user add bench --write user", "cert client bench --out bench"] {
                shell::output(command(line).args([
                    "--certs",
                    "pinion-admin",
                    "--connect",
                    &address,
                ]))?;
            }
            flags = vec!["--certs".to_owned(), home.join("bench").display().to_string()];
        }
        let fill = format!("bench raw --workload load --batch 100 --reports none --records {KEYS}");
        shell::output(command(&fill).args(["--keep", "--connect", &address]).args(&flags))?;
        let client = Client { pinion: pinion.to_owned(), address, keys: KEYS, cpu: None };
        Ok(Self { server: [server], client, flags })
    }

    /// Microseconds of the store's processor time for a key.
    fn measure(&self, load: Load, time: Duration) -> Result<f64> {
        self.server[0].wait_until_idle()?;
        let flags: Vec<_> = self.flags.iter().map(String::as_str).collect();
        Ok(self.client.measure_with(&flags, load, time, &self.server)?.server_us)
    }
}
