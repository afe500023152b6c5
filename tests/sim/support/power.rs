//! Power cuts: a store of one or two cores, written to over connections, loses its power at any
//! moment, at an operation of its disk, and while it recovers. What was not synced is lost, torn,
//! or there in another order.

use super::store::{Incarnation, addresses};
use super::store_coverage::StoreCoverage;
use pinion_capnp::admin;
use pinion_capnp::client::Client;
use pinion_engine::manifest::table_file_number;
use pinion_runtime::fs;
use pinion_runtime::sim::{Config, Host, Simulation, run};
use pinion_types::{CoreId, RegionId};
use pinion_workload::{Connection, Model, Random, Session, session};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// Writers and readers of a session, each connection with several calls outstanding.
const CONNECTIONS: usize = 3;
const DEPTH: usize = 4;
const READERS: usize = 2;
const WRITERS: usize = CONNECTIONS * DEPTH;
/// Incarnations of a store but the last, and acknowledged writes before each ends.
const ROUNDS: u64 = 4;
const WRITES: u64 = 300;
/// Cuts during one recovery.
const RECOVERY_CUTS_MAX: u64 = 3;
/// Operations of the disk within which a recovery may be cut.
const RECOVERY_IOS: u64 = 400;
/// Operations of the disk after which a cut that waits for one comes at the latest.
const CUT_WITHIN_IOS: u64 = 60;
/// How long after enough writes the power goes.
const CUT_WITHIN_US: u64 = 3000;
const LOOK_EVERY: Duration = Duration::from_micros(100);
/// The core that looks for leftovers, how long it waits before each look, and how often it looks.
const CHECKER: u16 = 100;
const REST: Duration = Duration::from_millis(200);
const RESTS_MAX: usize = 20;
/// The disk of half of the seeds. It takes longer than an answer on its way to the client, which
/// would then be there before a write that it should have waited for.
const SLOW_DISK: Range<Duration> = Duration::from_micros(300)..Duration::from_millis(3);

struct PowerRun<'a> {
    simulation: &'a Simulation,
    host: Host,
    random: Random,
    model: Model,
    cores: u16,
    reached: StoreCoverage,
}

impl PowerRun<'_> {
    /// One incarnation: starts, is checked, written to, and loses its power.
    fn round(&mut self, number: u64) {
        let incarnation = self.start();
        self.session(&incarnation, number);
        if self.host.is_up() {
            self.host.crash();
        }
        self.reached.cuts += 1;
        self.end(&incarnation);
    }

    fn end(&mut self, incarnation: &Incarnation) {
        for statistics in incarnation.statistics() {
            self.reached.add_engine(&statistics);
        }
    }

    /// Starts the store; its power may go a few times before it is up.
    fn start(&mut self) -> Incarnation {
        if !self.host.is_up() {
            self.host.start();
            self.reached.restarts += 1;
        }
        // At least one in every seed.
        let mut wanted =
            if self.reached.restarts > 0 { 1 + self.random.below(RECOVERY_CUTS_MAX) } else { 0 };
        let mut within = RECOVERY_IOS;
        while wanted > 0 {
            self.host.crash_at_io(self.host.io_count() + 1 + self.random.below(within));
            let incarnation = Incarnation::begin(&self.host, self.cores);
            if incarnation.wait(self.simulation, &self.host) {
                // It was up before that: the next cut comes earlier.
                self.host.crash();
                within = (within / 2).max(1);
            } else {
                self.reached.cuts_in_recovery += 1;
                wanted -= 1;
            }
            self.reached.cuts += 1;
            self.end(&incarnation);
            self.host.clear_disk_faults();
            self.host.start();
            self.reached.restarts += 1;
        }
        let cores = if self.random.below(2) == 0 { 3 - self.cores } else { self.cores };
        self.reached.core_changes += u64::from(cores != self.cores && self.reached.restarts > 0);
        self.cores = cores;
        let incarnation = Incarnation::begin(&self.host, self.cores);
        assert!(incarnation.wait(self.simulation, &self.host), "nothing cuts the power");
        incarnation
    }

    /// Checks everything, and writes until the power goes.
    fn session(&mut self, incarnation: &Incarnation, number: u64) {
        let addresses = addresses(&self.host, self.cores);
        let open = self.model.open() as u64;
        let session =
            Rc::new(Session::new(std::mem::replace(&mut self.model, Model::new(Vec::new()))));
        let before = session.acknowledged();
        let (mut random, host) = (self.random.fork(), self.host.clone());
        let (cut_at_io, delay) =
            (random.below(2) == 0, Duration::from_micros(random.below(CUT_WITHIN_US)));
        let (ios, split) = (1 + random.below(CUT_WITHIN_IOS), random.below(2) == 0);
        let playing = session.clone();
        self.simulation.block_on(async move {
            let first = Connection::connect(&addresses[0]).await.unwrap();
            session::verify(&playing, &first, &mut random).await.unwrap();
            let tasks = begin(&playing, &addresses, &mut random).await;
            if split || number == 0 {
                let keys = session::keys(WRITERS);
                let border = session::slice(1 + random.index(WRITERS - 1)).start;
                let client = Client::connect(addresses[0].parse().unwrap()).await.unwrap();
                let key = keys[border].clone();
                // The power may go meanwhile, and the region may begin there already.
                pinion_runtime::spawn(async move {
                    drop(client.ask(&admin::Split::raw(vec![key])).await);
                });
            }
            while playing.acknowledged() < before + WRITES && !playing.stopped() {
                pinion_runtime::sleep(LOOK_EVERY).await;
            }
            if cut_at_io {
                host.crash_at_io(host.io_count() + ios);
            }
            pinion_runtime::sleep(delay).await;
            if host.is_up() && !cut_at_io {
                host.crash();
            }
            while host.is_up() && !playing.stopped() {
                pinion_runtime::sleep(LOOK_EVERY).await;
            }
            playing.stop();
            futures_util::future::join_all(tasks).await;
        });
        self.host.clear_disk_faults();
        let fault = session.fault();
        assert!(fault.is_ok(), "{}", fault.unwrap_err());
        self.reached.settled += open;
        self.reached.cuts_at_io += u64::from(cut_at_io);
        self.reached.acknowledged += session.acknowledged() - before;
        self.reached.reads += session.reads();
        let failures = incarnation.failures();
        assert!(failures.is_empty(), "a core failed though its disk did not: {failures:?}");
        self.model = session.model.replace(Model::new(Vec::new()));
        self.reached.broken_calls += self.model.open() as u64;
    }

    /// The last incarnation: nothing fails; a clean restart must keep everything, too.
    fn last_look(&mut self) {
        for _ in 0..2 {
            self.cores = 3 - self.cores;
            if !self.host.is_up() {
                self.host.start();
            }
            let incarnation = Incarnation::begin(&self.host, self.cores);
            assert!(incarnation.wait(self.simulation, &self.host));
            let session = Session::new(std::mem::replace(&mut self.model, Model::new(Vec::new())));
            let address = addresses(&self.host, self.cores).remove(0);
            self.simulation.block_on(async {
                let connection = Connection::connect(&address).await.unwrap();
                session::verify(&session, &connection, &mut self.random).await.unwrap();
            });
            self.model = session.model.into_inner();
            let checked = self.host.spawn_core(CoreId(CHECKER), demand_no_leftovers());
            self.simulation.block_on(checked).unwrap();
            self.end(&incarnation);
            self.host.crash();
        }
    }
}

/// Waits until the directory has only the tables and regions that the logs list.
async fn demand_no_leftovers() {
    let data_dir = Path::new("/store");
    assert!(!fs::exists(data_dir.join("set-aside")).await.unwrap(), "files were set aside");
    let mut left = Vec::new();
    for _ in 0..RESTS_MAX {
        pinion_runtime::sleep(REST).await;
        // The store may change its files meanwhile.
        let Ok(store) = pinion_engine::examine(data_dir).await else { continue };
        left.clear();
        for folder in fs::read_dir(data_dir.join("regions")).await.unwrap() {
            let region = folder.name.parse().ok().and_then(|id| store.regions.get(&RegionId(id)));
            let Some(Ok(region)) = region else {
                left.push(folder.name);
                continue;
            };
            let is_listed =
                |name: &str| region.state.tables.iter().any(|it| it.file_name() == name);
            let names =
                fs::read_dir(&region.directory).await.unwrap().into_iter().map(|it| it.name);
            left.extend(names.filter(|name| table_file_number(name).is_some() && !is_listed(name)));
        }
        if left.is_empty() {
            return;
        }
    }
    panic!("leftovers stay: {left:?}");
}

/// Starts the writers and the readers.
async fn begin(
    session: &Rc<Session>,
    addresses: &[String],
    random: &mut Random,
) -> Vec<pinion_runtime::JoinHandle<()>> {
    let mut tasks = Vec::new();
    for index in 0..CONNECTIONS {
        let connection =
            Rc::new(Connection::connect(&addresses[index % addresses.len()]).await.unwrap());
        for call in 0..DEPTH {
            let (session, connection, random) =
                (session.clone(), connection.clone(), random.fork());
            let slice = session::slice(index * DEPTH + call);
            tasks.push(pinion_runtime::spawn(async move {
                session::write(&session, &*connection, slice, random).await;
            }));
        }
    }
    for index in 0..READERS {
        let connection =
            Rc::new(Connection::connect(&addresses[index % addresses.len()]).await.unwrap());
        let (session, random) = (session.clone(), random.fork());
        tasks.push(pinion_runtime::spawn(async move {
            session::read(&session, &*connection, random).await;
        }));
    }
    tasks
}

/// One seed; gives what it reached, and the hash of all that happened.
pub(crate) fn play(seed: u64, prepare: impl Fn(&Host) + Send + Sync) -> (StoreCoverage, u64) {
    run(Config::new(seed), |simulation| {
        super::store::choose_retention(seed);
        let host = simulation.add_host("store");
        prepare(&host);
        let mut random = Random::new(seed);
        let cores = if random.below(2) == 0 { 1 } else { 2 };
        if random.below(2) == 0 {
            host.set_io_latency(SLOW_DISK);
        }
        let model = Model::new(session::keys(WRITERS));
        let mut play =
            PowerRun { simulation, host, random, model, cores, reached: StoreCoverage::default() };
        for number in 0..ROUNDS {
            play.round(number);
        }
        play.last_look();
        play.reached.seeds = 1;
        (play.reached, simulation.trace_hash())
    })
}
