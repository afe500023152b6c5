//! One point of the sweep: a new cluster, a load on it, and the figures of that load.

use super::super::bed::{CONNECTIONS, TestBed};
use super::super::offered::{self, EndedCall, Outcome};
use super::events::{Event, EventBed};
use super::overload;
use super::workload::{Clients, Operation, Routing, TIMEOUT, TransferExtra, Workload};
use crate::support::cluster::Cluster;
use crate::support::store::{MEMORY_BYTES, SEGMENT_BYTES};
use futures_util::future::{join, join_all};
use pinion_client::Options;
use pinion_runtime::sim::meter;
use pinion_runtime::{Instant, now, random_u64, sleep};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The caps of each store's volume.
const DISK_OPERATIONS_PER_SECOND: u64 = 100_000;
const DISK_BYTES_PER_SECOND: u64 = 250 << 20;
/// How long a modest caller thinks between two operations, at most.
const THINKS_MAX_US: u64 = 10_000;
/// How long a load is offered. The successes a second leave out the time in which queues fill.
const OFFERED_FOR: Duration = Duration::from_secs(3);
/// The calls that a thin client has in flight at most.
const THIN_CALLS_MAX: usize = 1000;

/// How operations arrive.
#[derive(Clone, Copy, Debug)]
pub(super) enum Load {
    /// Each caller begins an operation when its last one has ended, until so many are done.
    Closed { operations: u64 },
    /// Callers that think between their operations go on for as long as an event takes.
    During(Event),
    /// Operations with deadlines are due at so many percent of the rate of a closed loop.
    Offered { percent: u32 },
    /// Large puts are due at three times that rate. See [`overload`].
    Overload,
}

/// All that the sweep can vary.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) seed: u64,
    pub(super) workload: Workload,
    pub(super) load: Load,
    pub(super) callers: usize,
    /// The callers take turns on so many clients.
    pub(super) connections: usize,
    /// So many programs share an open loop. Each bounds its own calls.
    pub(super) programs: u64,
    pub(super) regions: u64,
    pub(super) stores: usize,
    pub(super) cores: u16,
    /// A core's memtables and cache together.
    pub(super) memory_bytes: usize,
    /// How many times slower than a real one a core is.
    pub(super) slowdown: u32,
    pub(super) disk_bytes_per_second: u64,
}

/// What a point has measured. The work is that of all stores for one success.
#[derive(Clone, Debug)]
pub(super) struct Figures {
    pub(super) polls: f64,
    pub(super) tasks: f64,
    pub(super) allocations: f64,
    pub(super) busy_us: f64,
    pub(super) successes_per_second: f64,
    pub(super) longest_wait_ms: f64,
    /// The first failure that the load does not excuse.
    pub(super) failure: Option<String>,
    /// Further figures, for people.
    pub(super) remark: Option<String>,
}

impl Point {
    /// The point that all rows vary.
    pub(super) fn usual(operation: Operation, route: Routing) -> Self {
        Self {
            seed: 1,
            workload: Workload {
                operation,
                route,
                records: 4096,
                value_bytes: 100,
                besides: TransferExtra::Nothing,
            },
            load: Load::Closed { operations: 2000 },
            callers: 64,
            connections: CONNECTIONS,
            programs: 1,
            regions: 8,
            stores: 3,
            cores: 1,
            memory_bytes: MEMORY_BYTES.get(),
            slowdown: 1,
            disk_bytes_per_second: DISK_BYTES_PER_SECOND,
        }
    }

    pub(super) fn play(&self) -> Figures {
        let layout = (self.stores, self.cores);
        let zone = self.workload.zone();
        let prepare = || {
            MEMORY_BYTES.set(self.memory_bytes);
            // An entry may take half of a segment.
            SEGMENT_BYTES.set(4 * self.workload.value_bytes as u64);
        };
        TestBed::run_cluster(
            self.seed,
            prepare,
            layout,
            zone,
            self.regions,
            async |bed, cluster| {
                let clients = Rc::new(Clients::prepare(bed, self.workload, self.connections).await);
                cluster.expect_store();
                for store in &cluster.stores {
                    store.host.set_slowdown(self.slowdown);
                    store
                        .host
                        .set_disk_caps(DISK_OPERATIONS_PER_SECOND, self.disk_bytes_per_second);
                }
                let tally = Tally::new(&clients, cluster);
                match self.load {
                    Load::Closed { operations } => self.closed_loop(&tally, operations).await,
                    Load::Offered { percent } => {
                        return self.open_loop(&tally, &clients, percent).await;
                    }
                    Load::Overload => return self.overload(&tally, &clients).await,
                    Load::During(event) => {
                        let addresses = [bed.address];
                        let operator =
                            pinion_client::Cluster::connect(&addresses, Options::default());
                        let operator = operator.await.unwrap();
                        let event_bed = EventBed { operator, cluster, clients: &clients, zone };
                        self.during(&tally, &event_bed, event).await;
                    }
                }
                tally.figures()
            },
        )
    }

    /// Warms up with half as many operations.
    async fn closed_loop(&self, tally: &Tally<'_>, operations: u64) {
        for count in [operations / 2, operations] {
            tally.reset();
            let end = tally.begun.get() + count;
            let caller = async |_| {
                while tally.begun.get() < end {
                    tally.run_next().await;
                }
            };
            join_all((0..self.callers).map(caller)).await;
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "the counts are small")]
    async fn open_loop(&self, tally: &Tally<'_>, clients: &Rc<Clients>, percent: u32) -> Figures {
        let program = |first| numbered(clients.clone(), first, self.programs);
        let mut programs: Vec<_> = (0..self.programs).map(program).collect();
        let capacity = offered::capacity(&overload::in_turn(programs.clone()), self.callers).await;
        let rate = capacity * f64::from(percent) / 100.0;
        if self.workload.route == Routing::Through {
            programs = programs.into_iter().map(offered::bounded::<THIN_CALLS_MAX>).collect();
        }
        let operation = overload::in_turn(programs);
        tally.reset();
        let calls = offered::offer(&operation, &[(rate, OFFERED_FOR)]).await;
        let successes: Vec<&EndedCall> = calls.iter().filter(|call| call.is_success()).collect();
        tally.successes.set(successes.len() as u64);
        tally.longest_wait.set(calls.iter().map(|call| call.took).max().unwrap());
        if percent < 100 && successes.len() < calls.len() {
            tally.failure.replace(Some("a call has failed below the capacity".to_owned()));
        }
        let steady = offered::TIMEOUT..OFFERED_FOR;
        let count = successes.iter().filter(|it| steady.contains(&(it.due + it.took))).count();
        let seconds = steady.end.saturating_sub(steady.start).as_secs_f64();
        Figures { successes_per_second: count as f64 / seconds, ..tally.figures() }
    }

    async fn overload(&self, tally: &Tally<'_>, clients: &Rc<Clients>) -> Figures {
        let capacity = overload::capacity(self, clients).await;
        tally.reset();
        let result = overload::offer(self, clients, capacity).await;
        tally.successes.set(result.successes);
        tally.longest_wait.set(result.longest_wait);
        tally.failure.replace(result.failure());
        let remark = Some(result.to_string());
        Figures { successes_per_second: result.successes_per_second, remark, ..tally.figures() }
    }

    async fn during(&self, tally: &Tally<'_>, event_bed: &EventBed<'_>, event: Event) {
        event_bed.prepare(event).await;
        self.closed_loop(tally, 100).await;
        tally.reset();
        let is_over = Cell::new(false);
        let caller = async |_| {
            while !is_over.get() {
                tally.run_next().await;
                sleep(Duration::from_micros(random_u64() % THINKS_MAX_US)).await;
            }
        };
        let operator = async {
            event_bed.play(event).await;
            is_over.set(true);
        };
        join(join_all((0..self.callers).map(caller)), operator).await;
    }
}

/// The operations of one of so many `programs` in their order, for an open loop.
fn numbered(clients: Rc<Clients>, first: u64, programs: u64) -> offered::MakeCall {
    let begun = Cell::new(first);
    Rc::new(move |timeout| {
        let clients = clients.clone();
        let number = begun.replace(begun.get() + programs);
        Box::pin(async move {
            let outcome =
                pinion_runtime::time::timeout(timeout, clients.run(number, timeout)).await;
            outcome.map_or(Outcome::Failed, |result| Outcome::of(&result, timeout))
        })
    })
}

/// Runs operations, and counts their outcomes and the stores' work.
struct Tally<'a> {
    clients: &'a Clients,
    cluster: &'a Cluster<'a>,
    /// Operations since the cluster has started.
    begun: Cell<u64>,
    since: Cell<Instant>,
    work_before: Cell<[u64; 4]>,
    successes: Cell<u64>,
    longest_wait: Cell<Duration>,
    failure: RefCell<Option<String>>,
}

impl<'a> Tally<'a> {
    fn new(clients: &'a Clients, cluster: &'a Cluster<'a>) -> Self {
        Self {
            clients,
            cluster,
            begun: Cell::default(),
            since: Cell::new(now()),
            work_before: Cell::default(),
            successes: Cell::default(),
            longest_wait: Cell::default(),
            failure: RefCell::default(),
        }
    }

    /// Ends a warm-up. Its failure stays.
    fn reset(&self) {
        self.since.set(now());
        self.work_before.set(self.work());
        self.successes.take();
        self.longest_wait.take();
    }

    async fn run_next(&self) {
        let begun = now();
        let outcome = self.clients.run(self.begun.replace(self.begun.get() + 1), TIMEOUT).await;
        if begun.elapsed() > self.longest_wait.get() {
            log::debug!("-- an operation has taken {:?}", begun.elapsed());
            self.longest_wait.set(begun.elapsed());
        }
        match outcome {
            Ok(()) => self.successes.update(|count| count + 1),
            Err(error) => {
                self.failure.borrow_mut().get_or_insert(error.to_string());
            }
        }
    }

    fn work(&self) -> [u64; 4] {
        let busy: Duration = self.cluster.stores.iter().map(|store| store.host.busy_time()).sum();
        let busy_us = u64::try_from(busy.as_micros()).unwrap();
        [meter::polls(), meter::tasks(), pinion_sim::allocations(), busy_us]
    }

    #[expect(clippy::cast_precision_loss, reason = "the counts are small")]
    fn figures(&self) -> Figures {
        let successes = self.successes.get() as f64;
        let before = self.work_before.get();
        let after = self.work();
        // A host's busy time begins anew when it restarts.
        let each = |kind: usize| after[kind].saturating_sub(before[kind]) as f64 / successes;
        Figures {
            polls: each(0),
            tasks: each(1),
            allocations: each(2),
            busy_us: each(3),
            successes_per_second: successes / self.since.get().elapsed().as_secs_f64(),
            longest_wait_ms: self.longest_wait.get().as_secs_f64() * 1000.0,
            failure: self.failure.take(),
            remark: None,
        }
    }
}
