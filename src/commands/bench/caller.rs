//! One thread's client of the cluster, and the steps in which it makes its share of the calls.

use super::interrupt::or_signal;
use super::meter::Meter;
use super::records::Records;
use super::report::Outcome;
use super::schedule::Schedule;
use super::share::Share;
use super::worker::{Run, Window, work};
use super::workload::Generator;
use super::{Interface, thin};
use crate::cli::bench::BenchOptions;
use anyhow::Context as _;
use pinion_client::{Cluster, ThinClient};
use pinion_runtime::spawn;
use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The state that a thread keeps between steps.
#[derive(Default)]
pub(super) struct Caller {
    cluster: OnceCell<Cluster>,
    prepared: Cell<Option<Prepared>>,
}

struct Prepared {
    arguments: BenchOptions,
    clients: Vec<(Cluster, Option<ThinClient>)>,
    generator: Generator,
}

/// What a prepared thread needs to start its calls.
pub(super) struct Start {
    pub(super) interface: Interface,
    pub(super) window: Window,
    pub(super) schedule: Option<Schedule>,
    pub(super) meter: Meter,
    /// See [`Run::has_failed`].
    pub(super) has_failed: Option<Arc<AtomicBool>>,
}

impl Caller {
    pub(super) async fn connect(self: Rc<Self>, arguments: BenchOptions) -> anyhow::Result<()> {
        let connect = arguments.connect.as_deref().unwrap_or_default();
        let cluster = arguments.connection(connect).open().await?;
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
        (arguments, records, share): (BenchOptions, Records, Share),
    ) -> anyhow::Result<()> {
        let mut clients = Vec::new();
        for _ in 0..share.of(arguments.connections as u64) {
            clients.push((self.cluster().with_own_connections(), thin::connect(&arguments).await?));
        }
        let generator = Generator::new(&arguments, records, share);
        self.prepared.set(Some(Prepared { arguments, clients, generator }));
        Ok(())
    }

    /// Makes the prepared calls. Returns their counts, and the records with the writes noted.
    pub(super) async fn make_calls(
        self: Rc<Self>,
        start: Start,
    ) -> anyhow::Result<(Outcome, Records)> {
        let Prepared { arguments, clients, generator } =
            self.prepared.take().context("no calls are prepared")?;
        let Start { interface, window, schedule, meter, has_failed } = start;
        let busy = self.cluster().busy_count();
        let mut run = Run::new(generator, window, &arguments, interface, schedule, meter);
        run.has_failed = has_failed;
        let run = Rc::new(run);
        let workers: Vec<_> = (0..arguments.depth)
            .flat_map(|_| &clients)
            .map(|(client, thin)| spawn(work(client.clone(), thin.clone(), run.clone())))
            .collect();
        let ended = or_signal(async {
            for worker in workers {
                worker.await;
            }
            run.wait_for_end().await;
        });
        if ended.await.is_none() {
            run.stop().await;
        }
        Ok((run.take_outcome(self.cluster().busy_count() - busy)?, run.take_records()))
    }

    pub(super) async fn finish_cleanups(self: Rc<Self>, (): ()) -> anyhow::Result<()> {
        Ok(self.cluster().finish_cleanups().await?)
    }
}
