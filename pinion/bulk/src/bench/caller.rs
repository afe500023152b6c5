//! One thread's client of the cluster, and the steps in which it makes its share of the calls.

use super::bottleneck::ClockSampler;
use super::call::Connection;
use super::interrupt::or_signal;
use super::meter::Meter;
use super::outcome::Outcome;
use super::pacer::Pacer;
use super::plan::Plan;
use super::random::{Random, mix};
use super::records::Records;
use super::schedule::Schedule;
use super::share::Share;
use super::trace::Replay;
use super::worker::{Run, work};
use super::workload::Generator;
use crate::options::bench::{Arrivals, BenchOptions};
use anyhow::Context as _;
use pinion_client::Cluster;
use pinion_runtime::cold::join_all;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, sleep, spawn};
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// How long an open loop waits for its sockets before it starts.
const OPEN_MAX: Duration = Duration::from_secs(2);
/// The time in which the tasks of dropped connections close their sockets.
const CLOSING: Duration = Duration::from_millis(200);

/// The state that a thread keeps between steps.
#[derive(Default)]
pub(super) struct Caller {
    cluster: OnceCell<Cluster>,
    prepared: Cell<Option<Prepared>>,
}

struct Prepared {
    connections: Rc<[Connection]>,
    /// With `--independent`, the client of each connection.
    clients: Vec<Cluster>,
    generator: Rc<RefCell<Generator>>,
    replay: Option<Replay>,
    /// Separate from the generator's numbers, so that `--arrivals` does not change the keys.
    arrivals: Random,
}

/// What a prepared thread needs to start its calls.
pub(super) struct Start {
    pub(super) plan: Plan,
    pub(super) share: Share,
    /// When the warm-up begins.
    pub(super) time: Instant,
    pub(super) meter: Meter,
    /// Whether a call of any thread has failed; `None` if that does not stop the run.
    pub(super) has_failed: Option<Arc<AtomicBool>>,
}

impl Caller {
    pub(super) async fn connect(self: Rc<Self>, arguments: BenchOptions) -> anyhow::Result<()> {
        let cluster = open(&arguments).await?;
        self.cluster.get_or_init(|| cluster);
        Ok(())
    }

    pub(super) fn cluster(&self) -> &Cluster {
        self.cluster.get().expect("connecting is the first step")
    }

    pub(super) async fn fill_region_cache(self: Rc<Self>, (): ()) -> anyhow::Result<()> {
        Ok(self.cluster().regions().await.map(drop)?)
    }

    /// Does the work that would make the first calls late, such as generating large values.
    pub(super) async fn prepare(
        self: Rc<Self>,
        (plan, records, mut replay, share): (Plan, Records, Option<Replay>, Share),
    ) -> anyhow::Result<()> {
        let mut connections = Vec::new();
        let mut clients = Vec::new();
        for _ in 0..share.of(plan.options.connections as u64) {
            let client = if plan.options.independent {
                let client = Box::pin(open(&plan.options)).await?;
                // This fills its region cache. If that fails, the calls look their regions up.
                let _ = client.regions().await;
                clients.push(client.clone());
                client
            } else {
                self.cluster().with_own_connections()
            };
            connections.push(Connection::new(&client, &plan.options).await?);
        }
        if plan.is_open_loop() {
            timeout(OPEN_MAX, join_all(connections.iter().map(|it| it.open_sockets(&plan)))).await;
        }
        if let Some(replay) = &mut replay {
            or_signal(replay.fill()).await;
        }
        let generator = Rc::new(RefCell::new(Generator::new(&plan, records, share)));
        let arrivals = Random(mix(share.seed(plan.options.seed)));
        let connections = connections.into();
        self.prepared.set(Some(Prepared { connections, clients, generator, replay, arrivals }));
        Ok(())
    }

    /// Makes the prepared calls. Returns their counts, and the records with the writes noted.
    pub(super) async fn make_calls(
        self: Rc<Self>,
        start: Start,
    ) -> anyhow::Result<(Outcome, Records)> {
        let mut prepared = self.prepared.take().context("no calls are prepared")?;
        let (busy, share) = (self.busy_count(&prepared), start.share);
        let run =
            Rc::new(Run::new(start, prepared.connections.clone(), prepared.generator.clone()));
        let (options, (count, step)) = (&run.plan.options, run.plan.steps());
        let starts = (0..count).map(|index| run.begin + step.unwrap_or_default() * index);
        let sampler = ClockSampler::start(starts.collect());
        let step = step.unwrap_or(Duration::MAX);
        let mut schedule = Schedule::new(&options.rate, options.batch, options.warmup, step, share);
        if options.arrivals == Arrivals::Random {
            schedule.randomize(&mut prepared.arrivals);
        }
        let schedule = Rc::new(RefCell::new(schedule));
        let calls = async {
            if let Some(replay) = prepared.replay.take() {
                Pacer::new(&run).replay(replay).await;
            } else if run.plan.is_open_loop() {
                Pacer::new(&run).follow(&schedule).await;
            } else {
                sleep(run.start.since(now())).await;
                let connections = (0..options.depth).flat_map(|_| 0..run.connections.len());
                let workers: Vec<_> = connections.map(|it| spawn(work(run.clone(), it))).collect();
                for worker in workers {
                    worker.await;
                }
            }
        };
        if or_signal(calls).await.is_none() {
            run.stop().await;
        }
        let mut outcome = run.take_outcome(&schedule.borrow())?;
        outcome.busy = self.busy_count(&prepared) - busy;
        for (step, client) in outcome.steps.iter_mut().zip(sampler.finish()) {
            step.client = client;
        }
        let records = prepared.generator.borrow_mut().take_records();
        self.prepared.set(Some(prepared));
        Ok((outcome, records))
    }

    /// Closes the connections of the measurement.
    pub(super) async fn disconnect(self: Rc<Self>, (): ()) -> anyhow::Result<()> {
        self.prepared.take();
        sleep(CLOSING).await;
        Ok(())
    }

    pub(super) async fn finish_cleanups(self: Rc<Self>, (): ()) -> anyhow::Result<()> {
        let prepared = self.prepared.take();
        let clients = prepared.as_ref().map_or_default(|it| it.clients.clone());
        self.prepared.set(prepared);
        for client in clients {
            client.finish_cleanups().await?;
        }
        Ok(self.cluster().finish_cleanups().await?)
    }

    /// How often the stores have told the clients of this thread that they are busy.
    fn busy_count(&self, prepared: &Prepared) -> u64 {
        prepared.clients.iter().chain([self.cluster()]).map(Cluster::busy_count).sum()
    }
}

async fn open(arguments: &BenchOptions) -> anyhow::Result<Cluster> {
    let connect = arguments.connect.as_deref().unwrap_or_default();
    arguments.connection(connect).open_with(arguments.priority).await
}
