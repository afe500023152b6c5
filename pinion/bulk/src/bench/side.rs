//! One cluster that is measured in rounds. It has threads of its own, which connect and load once,
//! and then play a round for each order.

use super::outcome::Outcome;
use super::own_cluster::OwnCluster;
use super::phases::{Bench, Recording};
use super::plan::Plan;
use super::report::Report;
use super::{descriptors, interrupt, prepare, say, threads};
use crate::reports::{HELD, Latencies, Round, TRANSACTIONS};
use anyhow::{Context as _, anyhow, bail, ensure};
use pinion_runtime::wall_clock;
use serde_json::{Value, json};
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

/// The settings of one round.
#[derive(Clone, Copy)]
pub(super) struct Order {
    pub(super) rate: Option<u64>,
    pub(super) warmup: Duration,
    pub(super) length: Duration,
}

/// A loaded cluster with its client. Dropping it removes the records.
pub(super) struct Side {
    /// The settings, the machine and the cluster, as in the summary of a run.
    pub(super) description: Value,
    client: Option<(flume::Sender<Order>, JoinHandle<anyhow::Result<()>>)>,
    rounds: flume::Receiver<Round>,
    _own: Option<OwnCluster>,
}

impl Side {
    /// Connects and loads. Without an address, `program` starts a cluster.
    pub(super) fn start(mut plan: Plan, program: Option<&Path>) -> anyhow::Result<Self> {
        let (own, config) = prepare(&mut plan, program)?;
        let ((order, orders), (played, rounds)) = (flume::bounded(1), flume::bounded(1));
        let lead = async move |threads| {
            let work = async |bench: &mut Bench| {
                Box::pin(serve(bench, plan.clone(), orders, played)).await
            };
            Bench::with(threads, &plan, work).await
        };
        let thread = std::thread::Builder::new().name("side".to_owned());
        let client = Some((order, thread.spawn(move || threads::run(&config, lead))?));
        let mut side = Self { description: Value::Null, client, rounds, _own: own };
        side.description = side.receive()?.summary;
        Ok(side)
    }

    /// Plays a round. A round that a signal has cut short is an error.
    pub(super) fn play(&mut self, order: Order) -> anyhow::Result<Round> {
        // If the client has ended, its missing answer shows that.
        let _ = self.client.as_ref().map(|(orders, _)| orders.send(order));
        let round = self.receive()?;
        ensure!(!interrupt::has_arrived(), "interrupted");
        Ok(round)
    }

    /// Removes the records, and ends the client.
    pub(super) fn end(&mut self) -> anyhow::Result<()> {
        let Some((orders, thread)) = self.client.take() else { return Ok(()) };
        drop(orders);
        thread.join().map_err(|_| anyhow!("the client panicked"))?
    }

    fn receive(&mut self) -> anyhow::Result<Round> {
        let Ok(round) = self.rounds.recv() else {
            self.end()?;
            bail!("the client has ended");
        };
        Ok(round)
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            say(format!("pinion: {error:#}"));
        }
    }
}

/// Sends the description as an empty round, and then a round for each order.
async fn serve(
    bench: &mut Bench,
    mut plan: Plan,
    orders: flume::Receiver<Order>,
    played: flume::Sender<Round>,
) -> anyhow::Result<()> {
    bench.load(&plan).await?;
    let route = bench.route(&plan);
    let mut summary = Report::new(&plan, &Outcome::default(), route).json();
    let cluster = bench.describe_cluster().await?;
    bench.describe(&mut summary, cluster, wall_clock());
    let mut round = Round { summary, latencies: Latencies::new() };
    loop {
        played.send_async(round).await.ok().context("nobody waits for the round")?;
        let Ok(order) = orders.recv_async().await else { return Ok(()) };
        (plan.options.warmup, plan.options.duration) = (order.warmup, order.length);
        plan.options.rate = order.rate.into_iter().collect();
        let outcome = bench.measure(&plan, Recording::default()).await?;
        if let Some((_, error)) = &outcome.first_error {
            say(format!("pinion: a call failed: {error}"));
        }
        let report = Report::new(&plan, &outcome, route);
        let (warnings, whole) = (report.warnings(), report.whole);
        if whole.lacks_descriptors {
            say(descriptors::ADVICE);
        }
        // A whole report would take a good part of a round's time.
        let summary = json!({
            "seconds": outcome.elapsed.as_secs_f64(),
            "operations": whole.operations,
            "reads": whole.reads,
            "not_found": whole.not_found,
            "retries": whole.retries,
            TRANSACTIONS: whole.transactions(&plan.shape).json(),
            "missed": whole.missed,
            HELD: outcome.held_by_stores_us(),
            "busy": outcome.busy,
            "errors": outcome.error_count(),
            "errors_by_kind": outcome.errors,
            "client_busy": whole.client.busy,
            "removes": plan.shape.removes(),
            "neighbours": outcome.neighbours,
            "warnings": warnings,
        });
        round = Round { summary, latencies: whole.latencies };
    }
}
