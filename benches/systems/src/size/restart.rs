//! The row `restart`: how soon a store serves again that was killed under load.

use super::bed::{Shape, TestBed};
use super::{KEY_BYTES, Run};
use crate::bounds::Bound;
use crate::server::Server;
use crate::shell;
use anyhow::Result;
use std::process::Stdio;
use std::time::Duration;

const READY_SECONDS: Bound = Bound::floor(2.0).exact();
const KILLS: usize = 5;
/// They take 1 GiB.
const KEYS: u32 = 1 << 20;
const VALUE_BYTES: u32 = 1024;
/// Puts run for so long before each kill, so that the log has as much to replay as it may.
const LOAD_TIME: Duration = Duration::from_secs(5);

/// Kills the first of two stores under puts. They have the default memory.
pub(super) fn measure(run: &Run) -> Result<()> {
    let pair_bytes = KEY_BYTES + VALUE_BYTES;
    let shape = Shape { stores: 2, memory_mib: 0, pair_bytes, ..Shape::of(KEYS) };
    let mut bed = TestBed::start(run, "a kill under puts", shape)?;
    let keys = bed.shape.keys.into();
    shell::output(&mut bed.command(keys, "load --batch 32")?)?;
    for _ in 0..KILLS {
        let line = "put --batch 32 --distribution zipfian --no-load --duration 1h";
        let mut puts =
            Server::spawn(bed.command(keys, line)?.stdout(Stdio::null()).stderr(Stdio::null()))?;
        std::thread::sleep(LOAD_TIME);
        puts.check_running()?;
        bed.cluster.servers[0].kill()?;
        drop(puts);
        let seconds = bed.start_again(0)?;
        bed.judge("seconds until ready", seconds, READY_SECONDS);
        bed.wait_until_whole()?;
    }
    Ok(())
}
