//! `cargo xtask bench memory` and `idle`: what a server keeps resident while more than its budget
//! is loaded, and what an empty one does.

use super::reports;
use crate::server::{Server, found, fresh, memory_kib};
use crate::{shell, workspace};
use anyhow::{Result, ensure};
use clap::Args;
use pinion_harness::figures::operations_per_second;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// What is run, and where.
#[derive(Args)]
pub(crate) struct MemoryArguments {
    /// The server's budget, MiB
    #[arg(long, default_value_t = 512)]
    memory: u64,
    /// What is loaded, MiB
    #[arg(long, default_value_t = 1536)]
    load: u64,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    value_size: u64,
    /// Folder on a real disk for the data
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// Loads, prints the most that was resident, and fails when that is more than 1.1 times the budget.
pub(crate) fn run(arguments: &MemoryArguments) -> Result<()> {
    let pinion = workspace::build_release("pinion", "pinion", &[])?;
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("bench-memory"));
    fresh(&directory)?;
    found(&pinion, &directory)?;
    let mut command = Command::new(&pinion);
    command.args([
        "server",
        "--cpus",
        "none",
        "--memory",
        &format!("{}M", arguments.memory),
        "--data-dir",
    ]);
    let (server, address) = Server::start(command.arg(&directory))?;
    let records = (arguments.load << 20) / arguments.value_size.max(1);
    let mut client = Command::new(&pinion);
    reports::record(&mut client, "memory", &["load"])?;
    client.args(["bench", "raw", "--connect", &address, "--workload", "load", "--output", "json"]);
    client.args([
        "--records",
        &records.to_string(),
        "--value-size",
        &arguments.value_size.to_string(),
    ]);
    let rate = operations_per_second(&shell::output(&mut client)?)?;
    let (most, budget) = (memory_kib(server.id(), "VmHWM:")?, arguments.memory << 10);
    drop(server);
    std::fs::remove_dir_all(&directory)?;
    println!(
        "{records} records of {} bytes at {rate:.0} a second: {} MiB resident at most, of a \
         budget of {} MiB",
        arguments.value_size,
        most >> 10,
        arguments.memory
    );
    ensure!(most * 10 <= budget * 11, "that is more than 1.1 times the budget");
    Ok(())
}

/// How large the empty store is.
#[derive(Args)]
pub(crate) struct IdleArguments {
    /// Cores of the store; the machine may have fewer
    #[arg(long, default_value_t = 32)]
    cores: usize,
    /// What it may keep resident, MB. The bound for one core is 31
    #[arg(long, default_value_t = 150)]
    resident_max: u64,
    /// Folder on a real disk for the data
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// For how long the store has nothing to do before it is looked at: every core has ticked often.
const IDLE: Duration = Duration::from_secs(10);

/// Starts an empty store, prints what it keeps resident, and fails when that is too much.
pub(crate) fn idle(arguments: &IdleArguments) -> Result<()> {
    let pinion = workspace::build_release("pinion", "pinion", &[])?;
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("bench-idle"));
    fresh(&directory)?;
    found(&pinion, &directory)?;
    let mut command = Command::new(&pinion);
    command.args(["server", "--cpus", "none", "--cores", &arguments.cores.to_string()]);
    let (server, _) = Server::start(command.arg("--data-dir").arg(&directory))?;
    std::thread::sleep(IDLE);
    let resident = memory_kib(server.id(), "VmRSS:")? * 1024 / 1_000_000;
    drop(server);
    std::fs::remove_dir_all(&directory)?;
    println!("an idle store of {} cores keeps {resident} MB resident", arguments.cores);
    ensure!(resident < arguments.resident_max, "that is not under {} MB", arguments.resident_max);
    Ok(())
}
