//! Faults that last. While one link is cut or one disk hangs, all calls work again within half a
//! minute. And whatever the fault: if the judgement then says that a store may be lost, it may.

mod calls;
mod scenarios;

use crate::support::cluster::{Cluster, Store};
use crate::support::coverage::Coverage;
use crate::support::metrics::{gauge, health};
use crate::support::security::{add_user, connect, of, set_mode};
use crate::support::seeds;
use crate::support::store::{GATES, REPLICAS, WITH_GATEWAYS};
use calls::{Calls, KEYS};
use futures_util::future::join_all;
use pinion_client::{Cluster as Client, Verdict, Zone};
use pinion_runtime::sim::{Config, DiskError, Failing, Simulation, run};
use pinion_runtime::{now, sleep};
use pinion_security::{Credentials, Kind, Mode};
use pinion_workload::Random;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// How long after a fault has begun calls must work, and the judgement must be right.
const WITHIN: Duration = Duration::from_secs(30);
/// An operation of a disk that hangs takes longer than any test.
const FOR_GOOD: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartialFailure {
    Cut,
    OneWayCut,
    DiskHangs,
    TwoCuts,
    CutAndDiskHangs,
    Isolated,
    Down,
    Paused,
    CorePaused,
    RefusesConnections,
    DiskFull,
    DiskFails,
    SlowDisk,
    SlowLink,
    WrongCertificate,
}

/// The faults under which all calls must work.
const BEARABLE: [PartialFailure; 3] =
    [PartialFailure::Cut, PartialFailure::OneWayCut, PartialFailure::DiskHangs];
const OTHERS: [PartialFailure; 12] = {
    use PartialFailure::*;
    [
        TwoCuts,
        CutAndDiskHangs,
        Isolated,
        Down,
        Paused,
        CorePaused,
        RefusesConnections,
        DiskFull,
        DiskFails,
        SlowDisk,
        SlowLink,
        WrongCertificate,
    ]
};

/// A cluster with gateways and users, whose leaders are on stores that chance has chosen.
struct FailureBed<'a> {
    cluster: Cluster<'a>,
    /// A client that reaches all stores, and its credentials.
    admin: Client,
    credentials: Credentials,
    is_secure: bool,
}

impl<'a> FailureBed<'a> {
    fn new(simulation: &'a Simulation, cores: &[u16], is_secure: bool) -> Self {
        WITH_GATEWAYS.set(true);
        GATES.set(Some(Vec::new()));
        let cluster = Cluster::start(simulation, cores);
        cluster.wait_for_voters(REPLICAS);
        let credentials = if is_secure { of(Kind::Admin, "admin") } else { Credentials::default() };
        let admin = simulation.block_on(async {
            if is_secure {
                for mode in [Mode::Both, Mode::Tls] {
                    (0..cores.len()).for_each(|index| set_mode(index, mode));
                }
                sleep(3 * SECOND).await;
            }
            let admin = connect(&cluster, credentials.clone()).await.unwrap();
            add_user(&admin, "app", &[], &["a"]).await;
            for zone in [Zone::Raw, Zone::Transactional] {
                admin.split_in(zone, &[KEYS[1].into()]).await.unwrap();
            }
            sleep(SECOND).await;
            admin
        });
        Self { cluster, admin, credentials, is_secure }
    }

    /// Gives each region, in the order of their keys, the leader that `choose` names of its voters.
    async fn lead(&self, mut choose: impl FnMut(usize, &[pinion_types::Peer]) -> usize) {
        for (index, info) in self.admin.regions().await.unwrap().into_iter().enumerate() {
            let to = info.region.peers[choose(index, &info.region.peers)].store;
            // The scheduler may be moving that replica.
            drop(self.admin.transfer_leader(info.region.id, to).await);
        }
    }

    /// Lets a fault begin at the first of these stores, or between it and the next ones.
    fn begin(&self, fault: PartialFailure, indexes: [usize; 3]) {
        let (cluster, simulation) = (&self.cluster, self.cluster.simulation);
        let [one, other, third] = indexes.map(|index| &cluster.stores[index]);
        one.is_sick.set(matches!(fault, PartialFailure::DiskFull | PartialFailure::DiskFails));
        match fault {
            PartialFailure::Cut => simulation.partition(&one.host, &other.host),
            PartialFailure::OneWayCut => simulation.block(&one.host, &other.host),
            PartialFailure::DiskHangs => one.host.set_io_latency(FOR_GOOD..FOR_GOOD + SECOND),
            PartialFailure::TwoCuts => {
                simulation.partition(&one.host, &other.host);
                simulation.block(&third.host, &other.host);
            }
            PartialFailure::CutAndDiskHangs => {
                simulation.partition(&third.host, &other.host);
                self.begin(PartialFailure::DiskHangs, indexes);
            }
            PartialFailure::Isolated => {
                let others = cluster.stores.iter().filter(|it| it.host.ip() != one.host.ip());
                others.for_each(|other| simulation.partition(&one.host, &other.host));
            }
            PartialFailure::Down => cluster.cut_power(indexes[0]),
            PartialFailure::Paused => one.host.pause(),
            PartialFailure::CorePaused => {
                one.host.pause_core(pinion_types::CoreId(one.cores.get() - 1));
            }
            PartialFailure::RefusesConnections => {
                one.host.refuse_connections(true);
                simulation.cut_connections(&one.host, &other.host);
            }
            PartialFailure::DiskFull => one.host.set_disk_size(Some(one.host.disk_used())),
            PartialFailure::DiskFails => {
                one.host.fail_io(Failing::From(one.host.io_count()), DiskError::Io);
            }
            PartialFailure::SlowDisk => one.host.set_io_latency(SECOND / 20..SECOND / 10),
            PartialFailure::SlowLink => {
                simulation.set_network_delay(&one.host, &other.host, slow());
                simulation.set_network_delay(&other.host, &one.host, slow());
            }
            PartialFailure::WrongCertificate => {
                let wrong = crate::support::security::subject(Kind::Store(Store::id(77)), "");
                crate::support::security::gates()[indexes[0]]
                    .credentials()
                    .simulate(Some(wrong), Mode::Tls);
                for store in &cluster.stores {
                    simulation.cut_connections(&one.host, &store.host);
                }
            }
        }
    }

    /// The judgement as `pinion cluster status` reaches it.
    async fn verdict(&self) -> Verdict {
        let answers =
            async |index| self.admin.store(Store::id(index)).await.ok().map(|it| it.store);
        let present = join_all((0..self.cluster.stores.len()).map(answers)).await;
        let present: Vec<_> = present.into_iter().flatten().collect();
        self.admin.judge_health(&present, &self.admin.regions().await.unwrap()).await
    }

    /// The same as the metrics of the stores that run have it.
    fn gauge_of_spare_stores(&self, silent: Option<usize>) -> f64 {
        let stores = self.cluster.stores.iter().enumerate();
        let running = stores.filter(|(index, it)| Some(*index) != silent && !it.has_failed());
        let spare = running.map(|(_, store)| gauge(&health(store), "stores_that_may_be_lost"));
        spare.fold(f64::INFINITY, f64::min)
    }

    /// Stops a store if either form of the judgement allows it. All regions must take writes then.
    async fn lose_if_allowed(&self, lost: usize, silent: Option<usize>) -> bool {
        let verdict = self.verdict().await;
        if verdict.stores_that_may_be_lost == 0 && self.gauge_of_spare_stores(silent) < 1.0 {
            return false;
        }
        self.cluster.cut_power(lost);
        if let Err(error) = calls::write_everywhere(&self.admin, now() + WITHIN).await {
            panic!("without store {}: {error}, after {verdict:?}", Store::id(lost));
        }
        true
    }
}

fn slow() -> std::ops::Range<Duration> {
    SECOND / 4..SECOND / 3
}

/// Plays one fault. The error names a call that does not work in time.
fn play(seed: u64, fault: PartialFailure) -> Result<Coverage, String> {
    run(Config::new(seed), |simulation| {
        let mut random = Random::new(seed);
        let stores = [3, 3, 4, 5][random.index(4)];
        let cores: Vec<u16> = (0..stores).map(|_| [1, 1, 2][random.index(3)]).collect();
        let is_secure = random.below(2) == 0 || fault == PartialFailure::WrongCertificate;
        let bed = FailureBed::new(simulation, &cores, is_secure);
        let mut order: Vec<usize> = (0..stores).collect();
        let indexes = [(); 3].map(|()| order.remove(random.index(order.len())));
        simulation.block_on(async {
            bed.lead(|_, voters| random.index(voters.len())).await;
            let calls = Calls { bed: &bed };
            calls.all(now() + WITHIN).await.expect("all calls work before the fault");
            sleep(Duration::from_millis(random.below(3000))).await;
            bed.begin(fault, indexes);
            let (deadline, is_idle) = (now() + WITHIN, random.below(2) == 0);
            if BEARABLE.contains(&fault) {
                // The regions of an idle cluster hibernate, and nothing tries its disks.
                sleep(if is_idle { 25 * SECOND } else { Duration::ZERO }).await;
                calls
                    .all(deadline)
                    .await
                    .map_err(|error| format!("{fault:?} {indexes:?}: {error}"))?;
            } else if !is_idle {
                drop(calls::write_everywhere(&bed.admin, deadline).await);
            }
            sleep(deadline.since(now())).await;
            let mut reached = Coverage::default();
            if BEARABLE.contains(&fault) {
                // A call that has worked once may have come before the fault was felt.
                calls.all(now() + 5 * SECOND).await?;
                let faults = bed.verdict().await.faults;
                let is_named = |index| faults.iter().any(|fault| fault.store == Store::id(index));
                assert!(is_named(indexes[0]), "{fault:?} {indexes:?} is not in {faults:?}");
            }
            let is_silent = matches!(
                fault,
                PartialFailure::Down | PartialFailure::Paused | PartialFailure::CorePaused
            );
            let lost = (indexes[0] + 1 + random.index(stores - 1)) % stores;
            let is_lost = bed.lose_if_allowed(lost, is_silent.then_some(indexes[0])).await;
            reached.add(format!("{fault:?}"), 1);
            reached.add("stores that might be lost, and were", is_lost.into());
            reached.add("clusters that could lose no store", (!is_lost).into());
            Ok(reached)
        })
    })
}

fn campaign(name: &str, few: u64, faults: &[PartialFailure]) {
    let reached = seeds::play(name, few, u64::MAX, |seed| {
        let fault = faults[usize::try_from(seed).unwrap() % faults.len()];
        let mut reached = play(seed, fault).unwrap_or_else(|error| panic!("{error}"));
        reached.add("seeds", 1);
        reached
    });
    println!("{reached}");
    if reached.get("seeds") >= few {
        reached.demand_all();
    }
}

#[test]
fn calls_work_while_a_link_is_cut_or_a_disk_hangs() {
    campaign("calls_work_while_a_link_is_cut_or_a_disk_hangs", 12, &BEARABLE);
}

#[test]
fn a_store_that_may_be_lost_is_not_needed() {
    campaign("a_store_that_may_be_lost_is_not_needed", 24, &OTHERS);
}

/// With this seed a replica is removed from the store while its disk hangs.
#[test]
fn a_removal_that_hangs_sends_callers_elsewhere() {
    play(770, PartialFailure::DiskHangs).map(drop).unwrap();
}
