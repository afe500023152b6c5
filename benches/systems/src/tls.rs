//! `cargo xtask bench tls`: what TLS and a role with a prefix add to a store's processor time.

use super::bounds::{Bound, Verdicts};
use super::cluster::{Builder, data_directory};
use super::cost::{RATE, TIME};
use super::load::{Client, Interface, Load, Operation};
use super::rounds::{Results, named_or_release};
use crate::server::Server;
use crate::shell;
use anyhow::Result;
use clap::Args;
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

pub(super) fn run(arguments: &TlsArguments) -> Result<()> {
    let pinion = named_or_release(arguments.program.as_deref())?;
    let directory = super::data_folder(arguments.directory.as_deref())?;
    let start = |is_secure| start(&pinion, directory.path(), is_secure);
    let sides = [("plain", start(false)?), ("TLS and a prefix", start(true)?)];
    let operations = [Operation::Get, Operation::Put];
    let loads = [operations.map(|it| Load::single(it, 4, 64)), operations.map(Load::batched)];
    let mut results = Results::new(arguments.rounds, &[TIME, RATE])?;
    let mut verdicts = Verdicts::default();
    for load in loads.into_iter().flatten() {
        let measure = |(server, client): &([Server; 1], Client)| {
            server[0].wait_until_idle()?;
            client.measure(load, Duration::from_secs(arguments.seconds), server)
        };
        // A new store writes its first log segments with zeros.
        sides.iter().try_for_each(|(_, side)| measure(side).map(drop))?;
        results.compare(load, &sides, |side, _| measure(side))?;
        results.judge(&mut verdicts, load, [sides[1].0, sides[0].0], Bound::new(1.35, 1.1));
    }
    results.print()?;
    verdicts.finish("ratio")
}

/// A store of one core with all keys, and its client.
fn start(pinion: &Path, home: &Path, is_secure: bool) -> Result<([Server; 1], Client)> {
    let command = |line: &str| {
        let mut command = Command::new(pinion);
        command.args(line.split(' ')).current_dir(home);
        command
    };
    let directory = home.join(if is_secure { "secure" } else { "plain" });
    let init = if is_secure { "init --secure --data-dir" } else { "init --data-dir" };
    shell::output(command(init).arg(data_directory(&directory, 0)))?;
    let store = Builder::new(pinion, 1).flags(&["--memory", "256M"]);
    let (server, address) = store.open(&directory)?.into_store();
    let mut client = Client::new(pinion, &address, KEYS);
    if is_secure {
        for line in ["user add bench --write user", "cert client bench --out bench"] {
            shell::output(command(line).args(["--certs", "pinion-admin", "--connect", &address]))?;
        }
        client.flags = vec!["--certs".to_owned(), home.join("bench").display().to_string()];
    }
    client.fill(Interface::Raw)?;
    Ok(([server], client))
}
