//! Keys, tokens, leases, backups and exports under stops, pauses, a wrong clock and removals.

use super::callers::{self, Records};
use super::faults::{Conditions, Machines, seconds_to_days};
use super::lives::Call;
use super::{SECOND, long_world, restores, start_secure};
use crate::support::client::Client;
use crate::support::cluster::Store;
use crate::support::coverage::Coverage;
use crate::support::security::of;
use crate::support::seeds;
use futures_util::future::join_all;
use pinion_client::Options;
use pinion_runtime::sim::{Host, Simulation, run};
use pinion_runtime::{Instant, now, sleep, wall_clock};
use pinion_security::Kind;
use pinion_types::CoreId;
use pinion_workload::Random;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const FEW: u64 = 10;
/// From so many seeds on, each of [`RARE`] must occur.
const MANY: u64 = 100;
/// The changes of the machines in one seed.
const STEPS: usize = 6;

/// What a few seeds must reach.
const COMMON: [&str; 14] = [
    "stops of all stores",
    "pauses of all machines",
    "keys that ended",
    "tokens that ended",
    "leases that ended",
    "ended keys asked for after a change",
    "ended tokens shown after a change",
    "keys written after a change",
    "backups",
    "keys exported by an administrator",
    "keys exported by a user with prefixes",
    "keys restored",
    "expired keys left out by a restore",
    "restores that left out later commits",
];

const RARE: [&str; 22] = [
    "stops of one store",
    "pauses of one machine",
    "stops of over a day",
    "pauses of over a day",
    "outages after which a store stays away",
    "outages of two stores",
    "clocks set ahead",
    "clocks set behind",
    "clocks set right",
    "starts with a wrong clock",
    "removals down to three stores",
    "removals down to two stores with right clocks",
    "removals down to two stores, of which one has a wrong clock",
    "tokens made after a change",
    "leases renewed",
    "backups begun after a change",
    "restores until a time within an outage",
    "restores into a new store",
    "restores into a store that was stopped",
    "restores into a store whose clock was ahead",
    "restores into stores that were paused",
    "restores into stores of which one has a wrong clock",
];

/// What the callers and the faults of a seed share.
pub(super) struct Scene {
    pub(super) stores: Vec<SocketAddr>,
    pub(super) conditions: Conditions,
    pub(super) records: Records,
    pub(super) ends: Cell<bool>,
    /// The true time at one moment of the callers' monotonic clock, which never stops.
    origin: (Duration, Instant),
    reached: RefCell<Coverage>,
}

impl Scene {
    /// The true time since the Unix epoch. Only the callers' host may ask.
    pub(super) fn true_time(&self) -> Duration {
        self.origin.0 + self.origin.1.elapsed()
    }

    /// Makes a call, and notes when and under which conditions.
    pub(super) async fn timed<T>(&self, call: impl Future<Output = T>) -> (Call, T) {
        let Conditions { changes, is_calm, doubt, .. } = &self.conditions;
        let sent = self.true_time();
        let (changes_before, was_calm, doubt_before) = (changes.get(), is_calm.get(), doubt.get());
        let answer = call.await;
        let call = Call {
            sent,
            answered: self.true_time(),
            is_calm: was_calm && changes.get() == changes_before,
            doubt: doubt.get().max(doubt_before),
        };
        (call, answer)
    }

    pub(super) fn count(&self, what: &'static str) {
        self.count_if(true, what);
    }

    pub(super) fn count_if(&self, has_happened: bool, what: &'static str) {
        self.reached.borrow_mut().add(what, has_happened.into());
    }

    pub(super) async fn admin(&self) -> Client {
        self.connect(Kind::Admin, "admin").await
    }

    pub(super) async fn connect(&self, kind: Kind, name: &str) -> Client {
        loop {
            match Client::connect_with(&self.stores, Options::default(), of(kind, name)).await {
                Ok(client) => return client,
                Err(_) => sleep(SECOND / 2).await,
            }
        }
    }
}

/// Runs the world until `work` is done on a host.
pub(super) fn run_on<T: 'static>(
    simulation: &Simulation,
    host: &Host,
    work: impl Future<Output = T> + 'static,
) -> T {
    simulation.block_on(host.spawn_core(CoreId(0), work)).expect("the host is up")
}

fn play(seed: u64) -> Coverage {
    run(long_world(seed), |simulation| {
        let mut random = Random::new(seed);
        let cores = [&[1, 1, 1][..], &[1, 1, 1], &[2, 1, 2], &[1, 1, 1, 1]][random.index(4)];
        let cluster = start_secure(simulation, cores);
        let host = simulation.add_host("callers");
        let scene = Rc::new(Scene {
            stores: cluster.stores.iter().map(Store::address).collect(),
            conditions: Conditions::default(),
            records: Records::default(),
            ends: Cell::new(false),
            origin: run_on(simulation, &host, async { (wall_clock(), now()) }),
            reached: RefCell::default(),
        });
        // The clock of a program's machine must not matter.
        match random.below(3) {
            0 => host.put_wall_clock_forward(seconds_to_days(&mut random)),
            1 => host.put_wall_clock_back(seconds_to_days(&mut random)),
            _ => {}
        }
        run_on(simulation, &host, callers::prepare(scene.clone(), random.fork()));
        let tasks = callers::start(&host, &scene, &mut random);
        simulation.block_on(async {
            let mut machines = Machines::new(&cluster, &host, &scene, random.fork());
            sleep(SECOND).await;
            for _ in 0..STEPS {
                machines.step().await;
            }
            machines.calm_down().await;
            scene.ends.set(true);
            for ended in join_all(tasks).await {
                ended.expect("the callers' host is up");
            }
        });
        run_on(simulation, &host, callers::judge(scene.clone(), random.fork()));
        (0..cores.len()).for_each(|index| cluster.cut_power(index));
        restores::check(simulation, &host, &scene, random);
        scene.count("seeds");
        scene.reached.take()
    })
}

#[test]
fn nothing_ends_early_or_returns_under_stops_pauses_and_a_wrong_clock() {
    let reached = seeds::play("nothing_ends_early", FEW, u64::MAX, play);
    print!("{reached}");
    for (seeds_min, events) in [(FEW, &COMMON[..]), (MANY, &RARE)] {
        for what in events.iter().filter(|_| reached.get("seeds") >= seeds_min) {
            assert!(reached.get(what) > 0, "there were no {what}");
        }
    }
}
