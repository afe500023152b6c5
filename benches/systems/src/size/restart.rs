//! `cargo xtask bench restart`: how soon a store serves again that was killed under load.

use super::bed::{Bed, Shape};
use super::{KEY_BYTES, Paths, Run};
use crate::bounds::Bound;
use crate::server::Server;
use crate::shell;
use anyhow::Result;
use clap::Parser;
use std::process::Stdio;
use std::time::Duration;

const READY_SECONDS: Bound = Bound::floor(2.0).exact();

/// What is run, and where.
#[derive(Parser)]
pub(crate) struct RestartArguments {
    /// How often the store is killed; each start and the median are shown
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// What is loaded first, MiB
    #[arg(long, default_value_t = 1024)]
    load: u64,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    value_size: u32,
    /// Seconds of puts before each kill, so that the log has as much to play again as it may
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    #[command(flatten)]
    paths: Paths,
}

pub(crate) fn run(arguments: &RestartArguments) -> Result<()> {
    super::run_alone(&arguments.paths, |run| measure(run, arguments))
}

/// Kills the first of two stores under puts. They have the default memory.
pub(super) fn measure(run: &Run, arguments: &RestartArguments) -> Result<()> {
    let keys = (arguments.load << 20) / u64::from(arguments.value_size.max(1));
    let pair_bytes = KEY_BYTES + arguments.value_size;
    let shape = Shape { stores: 2, memory_mib: 0, pair_bytes, ..Shape::of(keys.try_into()?) };
    let mut bed = Bed::start(run, "a kill under puts", shape)?;
    let keys = bed.shape.keys.into();
    shell::output(&mut bed.command(keys, "load --batch 32")?)?;
    for _ in 0..arguments.runs {
        let line = "put --batch 32 --distribution zipfian --no-load --duration 1h";
        let mut puts =
            Server::spawn(bed.command(keys, line)?.stdout(Stdio::null()).stderr(Stdio::null()))?;
        std::thread::sleep(Duration::from_secs(arguments.seconds));
        puts.check_running()?;
        bed.cluster.servers[0].kill()?;
        drop(puts);
        let seconds = bed.start_again(0)?;
        bed.judge("seconds until ready", seconds, READY_SECONDS);
        bed.wait_until_whole()?;
    }
    Ok(())
}
