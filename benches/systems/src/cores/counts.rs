//! The rows of `bench cores` that count: each core's part of the work, sockets and packets.

use super::sockets::Sockets;
use super::{Run, STORES};
use crate::bounds::Bound;
use crate::cluster::{Builder, data_directory};
use crate::cost::Cost;
use crate::load::{Load, Operation};
use crate::regions::LoadedCluster;
use crate::server::{Server, output};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const BUSIEST: Bound = Bound::new(1.5, 1.2);
const TO_ITSELF: Bound = Bound::new(0.0, 0.0).exact();
const SOCKETS: Bound = Bound::new(6.0, 4.0).exact();
const PACKETS: Bound = Bound::new(4.0, 2.0).exact();
const ALIGNED: Bound = Bound::aim(0.9).of_rate();
/// The load goes on for so long after the last reading is due: a closed socket has no counters.
const READING_MAX: Duration = Duration::from_secs(2);
/// Each core fills its log segments with zeros. At the default size, 96 cores would write 12 GB.
const SETTINGS: &str = "log.segment_size = '8M'\nlimits.value_max = '1M'\n";

/// Gets, and then puts, of 32 connections to the first address of the first store.
pub(super) fn plain(run: &mut Run, folder: &Path, cores: u16) -> Result<()> {
    let mut filled = start(run, folder, cores)?;
    filled.client.flags.push("--through-store".into());
    for operation in [Operation::Get, Operation::Put] {
        let load = Load::single(operation, 32, 1);
        let ([before, after], _) = under_load(run, &filled, load)?;
        let subject = format!("{cores} cores, {load} to one address");
        let busiest = busiest_over_mean(&before.core_times_ns, &after.core_times_ns, cores);
        run.judge(&subject, "busiest core / mean", busiest, for_eight(cores, BUSIEST));
        judge_sockets(run, &subject, &after.sockets, cores)?;
    }
    Ok(())
}

/// Pipelined puts of a client that routes.
pub(super) fn links(run: &mut Run, folder: &Path, cores: u16) -> Result<()> {
    let mut filled = start(run, folder, cores)?;
    let ([before, after], puts) = under_load(run, &filled, Load::single(Operation::Put, 4, 64))?;
    // Only `pinion inspect` shows the cores of followers. A clean stop would move leaders first.
    filled.cluster.servers.iter_mut().try_for_each(Server::kill)?;

    let subject = format!("{cores} cores, 256 puts in flight");
    judge_sockets(run, &subject, &after.sockets, cores)?;
    let packets = after.sockets.packets_since(&before.sockets);
    ensure!(packets.with_clients > 0.0, "the client had ended before its packets were counted");
    let [inner, outer] = [packets.between_stores / puts, packets.with_clients / puts];
    run.judge(&subject, "packets for a put", inner + outer, for_eight(cores, PACKETS));
    run.judge(&subject, "packets for a put between stores", inner, Bound::NONE);

    let inspect = |store: u16| {
        let data = data_directory(folder, store.into());
        output(Command::new(&run.pinion).args(["inspect", "--output", "json"]).arg(data))
    };
    let aligned = aligned_share(&(0..STORES).map(inspect).collect::<Result<Vec<_>>>()?)?;
    let figure = "share of regions with the same core on all stores";
    run.judge(&subject, figure, aligned, for_eight(cores, ALIGNED));
    Ok(())
}

fn start(run: &Run, folder: &Path, cores: u16) -> Result<LoadedCluster> {
    run.start(Builder::new(&run.pinion, STORES.into()).settings(SETTINGS), cores, folder)
}

/// The loads have a fixed size, so bounds that depend on the load of a core are for eight cores.
fn for_eight(cores: u16, bound: Bound) -> Bound {
    if cores == 8 { bound } else { Bound::NONE }
}

fn judge_sockets(run: &mut Run, subject: &str, sockets: &Sockets, cores: u16) -> Result<()> {
    let to_itself = f64::from(u32::try_from(sockets.most_connections_to_itself())?);
    run.judge(subject, "connections of a store to itself", to_itself, TO_ITSELF);
    let to_others = f64::from(u32::try_from(sockets.most_to_other_stores())?);
    ensure!(to_others > 0.0, "`ss` shows no socket between the stores");
    let figure = "sockets to other stores / (cores × other stores)";
    run.judge(subject, figure, to_others / f64::from(cores * (STORES - 1)), SOCKETS);
    Ok(())
}

/// The kernel's counters at one moment.
struct Reading {
    sockets: Sockets,
    at: Instant,
    /// Of the first store.
    core_times_ns: Vec<f64>,
}

/// Takes two readings under a load. Also returns the operations between them, by the mean rate.
fn under_load(run: &Run, filled: &LoadedCluster, load: Load) -> Result<([Reading; 2], f64)> {
    let (warmup, duration) = (run.warmup().as_secs(), (run.duration() + READING_MAX).as_secs());
    let workload = format!("raw --no-load --workload {} {}", load.operation.name(), load.callers());
    let line = format!("{workload} --warmup {warmup}s --duration {duration}s");
    let client = filled.client.command(&line)?.stdout(Stdio::piped()).spawn()?;
    let (begun, servers) = (Instant::now(), &filled.cluster.servers);
    let [before, after] = [run.warmup(), run.warmup() + run.duration()].map(|due| {
        std::thread::sleep(due.saturating_sub(begun.elapsed()));
        let (sockets, at) = (Sockets::read(servers)?, Instant::now());
        anyhow::Ok(Reading { sockets, at, core_times_ns: core_times_ns(&servers[0])? })
    });
    // With far more cores than processors, an election may fail some calls. The client warns of
    // them, and they hardly change a count.
    let cost = Cost::parse(&String::from_utf8(client.wait_with_output()?.stdout)?)?;
    ensure!(cost.errors < cost.rate, "{} calls failed, more than a second's load", cost.errors);
    let (before, after) = (before?, after?);
    let operations = cost.rate * (after.at - before.at).as_secs_f64();
    Ok(([before, after], operations))
}

/// For each core, the processor time of the threads that have its name.
fn core_times_ns(server: &Server) -> Result<Vec<f64>> {
    let mut times = vec![0.0; server.addresses().len()];
    for thread in std::fs::read_dir(format!("/proc/{}/task", server.id()))? {
        let thread = thread?.path();
        // A worker of io_uring may have ended since the listing.
        let name = std::fs::read_to_string(thread.join("comm")).unwrap_or_default();
        let core = name.trim().strip_prefix("core-").and_then(|core| core.parse::<usize>().ok());
        if let Some(time) = core.and_then(|core| times.get_mut(core)) {
            let statistics = std::fs::read_to_string(thread.join("schedstat"))?;
            *time += statistics.split(' ').next().unwrap_or_default().parse::<f64>()?;
        }
    }
    ensure!(times.iter().all(|time| *time > 0.0), "the kernel shows no time for some core");
    Ok(times)
}

fn busiest_over_mean(before: &[f64], after: &[f64], cores: u16) -> f64 {
    let times = || after.iter().zip(before).map(|(after, before)| after - before);
    times().fold(0.0, f64::max) * f64::from(cores) / times().sum::<f64>()
}

/// The share of regions that have the same core in what `pinion inspect` printed for each store.
fn aligned_share(inspected: &[String]) -> Result<f64> {
    let mut regions = BTreeMap::<_, Vec<_>>::new();
    for line in inspected.iter().flat_map(|printed| printed.lines()) {
        let line: Value = serde_json::from_str(line)?;
        if line["kind"] == "region" {
            let core = line["core"].as_u64().context("a region has no core")?;
            regions.entry(line["id"].as_u64()).or_default().push(core);
        }
    }
    ensure!(!regions.is_empty(), "`pinion inspect` printed no region");
    let aligned = regions.values().filter(|cores| **cores == vec![cores[0]; inspected.len()]);
    Ok(f64::from(u32::try_from(aligned.count())?) / f64::from(u32::try_from(regions.len())?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_busiest_core_is_that_of_the_measured_time() {
        assert_eq!(busiest_over_mean(&[90.0, 0.0], &[91.0, 3.0], 2).to_string(), "1.5");
    }

    #[test]
    fn a_region_is_aligned_if_every_store_has_it_on_the_same_core() {
        let store = |cores: &[u16]| {
            let region = |(id, core)| json!({"kind": "region", "id": id, "core": core}).to_string();
            cores.iter().enumerate().map(region).collect::<Vec<_>>().join("\n")
        };
        let share = aligned_share(&[store(&[0, 1, 2, 3]), store(&[0, 1, 3])]);
        assert_eq!(share.unwrap().to_string(), "0.5");
        assert!(aligned_share(&[store(&[])]).is_err());
    }
}
