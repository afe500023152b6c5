//! Three real stores, troubled for as long as one likes: `cargo xtask campaign` builds and runs
//! this. What it is made of is in the library.

use anyhow::{Context, Result};
use clap::Parser;
use pinion_campaign::clients::Load;
use pinion_campaign::cluster::Stop;
use pinion_campaign::play::play;
use pinion_campaign::shared::Shared;
use pinion_workload::Random;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

#[derive(Parser)]
struct Arguments {
    /// How long trouble goes on
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Operations a second, of all clients together; 600 leaves most of two processors to others
    #[arg(long, default_value_t = 600)]
    rate: u64,
    /// How many clients there are, each with one call at a time
    #[arg(long, default_value_t = 16)]
    clients: u32,
    /// Seconds that a trouble lasts at most; a quarter of that at least. 3 brings all kinds within
    /// a minute, 8 outlasts every timeout
    #[arg(long, default_value_t = 8)]
    trouble_max: u64,
    /// Chooses keys, values and troubles
    #[arg(long)]
    seed: Option<u64>,
    /// The program pinion
    #[arg(long)]
    server: PathBuf,
    /// Folder on a real disk for data and logs
    #[arg(long, default_value = "target/campaign")]
    directory: PathBuf,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Before any thread starts.
    let stop: Stop = Box::pin(pinion_runtime::signal::stop_requested());
    match start(&arguments, stop) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn start(arguments: &Arguments, stop: Stop) -> Result<()> {
    let program = arguments.server.canonicalize().context("the program pinion")?;
    std::fs::create_dir_all(&arguments.directory)?;
    let work =
        tempfile::Builder::new().prefix("run-").tempdir_in(arguments.directory.canonicalize()?)?;
    let seed = arguments.seed.map_or_else(clock_seed, Ok)?;
    let repeat = format!(
        "cargo xtask campaign --seconds {} --rate {} --clients {} --trouble-max {} --seed {seed}",
        arguments.seconds, arguments.rate, arguments.clients, arguments.trouble_max
    );
    println!("again: {repeat}");
    let shared = Arc::new(Shared::default());
    let trouble_max = Duration::from_secs(arguments.trouble_max);
    let load = Load { clients: arguments.clients, rate: arguments.rate, trouble_max };
    let result =
        play(load, arguments.seconds, &program, work.path(), &shared, stop, Random::new(seed));
    if result.is_err() && !shared.is_interrupted.load(Relaxed) {
        // Data, logs and histories are what there is to look at.
        eprintln!("kept: {}", work.keep().display());
        eprintln!("again: {repeat}");
    }
    result
}

/// A seed nobody chose.
fn clock_seed() -> Result<u64> {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
    Ok(u64::from(since.subsec_nanos()) << 16 ^ since.as_secs())
}
