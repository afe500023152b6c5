//! The bytes of another client's messages that travel between the stores ahead of a small get.

use super::reads::{self, FAMILY, noise};
use super::relay::{MARK, Relay};
use super::trio::{GATEWAY, LEADER, STORES, Trio};
use super::{Bench, NOW};
use crate::bounds::{Bound, Verdicts, print_header};
use crate::cluster::Listen;
use anyhow::{Context, Result, ensure};
use futures_util::future::{join, try_join_all};
use pinion_capnp::{Client as Connection, Operations, Scan};
use pinion_harness::figures::median;
use pinion_runtime::sleep;
use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

const SAMPLES: u32 = 50;
/// In this time the other client fills its connections.
const WARMUP: Duration = Duration::from_millis(200);
/// The pause before a sample is shorter. It is random, so that samples meet all parts of a message.
const PAUSE_US_MAX: u64 = 10_000;
/// The pairs that are scanned fill one page.
const SCANNED_PAIRS: usize = 1000;
const SCANNED_VALUE_BYTES: usize = 1000;
const WRITTEN_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug)]
enum Neighbour {
    Scanner,
    Writer,
}

pub(super) fn run(bench: &Bench<'_>, verdicts: &mut Verdicts) -> Result<()> {
    print_header("a small get beside", &["program", "KiB ahead, median", "KiB ahead, most"]);
    for (name, program) in bench.programs() {
        let relay = Relay::start()?;
        let trio = start_behind(bench, program, &relay)?;
        let gateway = trio.address(GATEWAY)?;
        pinion_runtime::executor::block_on(fill(gateway))??;
        for neighbour in [Neighbour::Scanner, Neighbour::Writer] {
            for depth in [1, 4] {
                trio.gather_leaders()?;
                let sampling = sample(gateway, relay.clone(), neighbour, depth);
                let samples_kib = pinion_runtime::executor::block_on(sampling)??;
                let middle = median(&samples_kib).context("there are no samples")?;
                let most = samples_kib.into_iter().fold(0.0, f64::max);
                let row = format!("{neighbour:?} with {depth} in flight");
                println!("| {row} | {name} | {middle:.0} | {most:.0} |");
                if name == NOW {
                    let row = format!("KiB ahead of a small get: {row}");
                    verdicts.add(row, most, Bound::new(256.0, 0.0).exact());
                }
            }
        }
    }
    Ok(())
}

/// Starts stores whose leader advertises the relay's address.
fn start_behind(bench: &Bench<'_>, program: &Path, relay: &Relay) -> Result<Trio> {
    Trio::start_with(bench, [program; STORES], &["--memory", "1G"], |index, store| {
        if index == LEADER {
            store.listen = Listen::At(relay.target().to_string());
            store.flags.extend(["--advertise", Relay::HOST].map(str::to_owned));
        }
    })
}

async fn fill(gateway: SocketAddr) -> Result<()> {
    let connection = reads::connect(gateway).await?;
    let mut pairs = Operations::default();
    for number in 0..SCANNED_PAIRS {
        let key = format!("scanned{number}");
        pairs.put(FAMILY, key.as_bytes(), &noise(SCANNED_VALUE_BYTES), None);
    }
    // The relay finds the get by its key, and the answer by its value.
    pairs.put(FAMILY, MARK, MARK, None);
    Ok(connection.batch_put(pairs).await?)
}

/// Returns the KiB ahead of each get.
async fn sample(
    gateway: SocketAddr,
    relay: Relay,
    neighbour: Neighbour,
    depth: usize,
) -> Result<Vec<f64>> {
    let light = reads::connect(gateway).await?;
    let heavy = reads::connect(gateway).await?;
    let is_over = Cell::new(false);
    let value = noise(WRITTEN_BYTES);
    let repeat = async |_| {
        while !is_over.get() {
            call(&heavy, neighbour, &value).await?;
        }
        anyhow::Ok(())
    };
    let gets = async {
        sleep(WARMUP).await;
        let samples = sample_gets(&light, &relay).await;
        is_over.set(true);
        samples
    };
    let (repeated, samples) = join(try_join_all((0..depth).map(repeat)), gets).await;
    repeated.and(samples)
}

async fn sample_gets(connection: &Connection, relay: &Relay) -> Result<Vec<f64>> {
    let mut samples_kib = Vec::new();
    for _ in 0..SAMPLES {
        sleep(Duration::from_micros(fastrand::u64(..PAUSE_US_MAX))).await;
        relay.expect_get();
        let found = connection.get(FAMILY, MARK).await?;
        ensure!(found.as_deref() == Some(MARK), "the small get has a wrong answer");
        let bytes = relay.bytes_ahead().context("the small get has not passed the relay")?;
        samples_kib.push(f64::from(u32::try_from(bytes)?) / 1024.0);
    }
    Ok(samples_kib)
}

async fn call(connection: &Connection, neighbour: Neighbour, value: &[u8]) -> Result<()> {
    match neighbour {
        Neighbour::Scanner => {
            let scan = Scan { start: "scanned".into(), limit: SCANNED_PAIRS, ..Scan::default() };
            let pairs = connection.scan(scan).await?.pairs.len();
            ensure!(pairs > 0, "a scan has found nothing");
        }
        Neighbour::Writer => connection.put(FAMILY, b"written", value, None).await?,
    }
    Ok(())
}
