//! The stores of a cluster and the hosts that they run on.

use super::reshaper::{Counter, RESHAPINGS};
use super::store::{Incarnation, PORT, addresses_from, join, limits};
use pinion_capnp::admin;
use pinion_capnp::client::Client;
use pinion_engine::Statistics;
use pinion_runtime::fs;
use pinion_runtime::sim::DiskCopy;
use pinion_runtime::sim::{Host, Simulation};
use pinion_runtime::sleep;
use pinion_shard::{Join, Measured, Shard, ShardLimits, testing};
use pinion_types::health::Cause;
use pinion_types::{CoreId, PeerRole, StoreId};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a store may take to start again.
const START_MAX: Duration = Duration::from_secs(20);
/// How long it may take to stop: what `Shard::stop` says, and a log to close on a disk that may be
/// slow.
const STOP_MAX: Duration = Duration::from_secs(10);
/// The first of the cores from which a store's cores are told to stop, each from one, beside its
/// own.
const STOPPERS: u16 = 101;
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// How often a store tries to join, and what it rests in between.
const JOIN_TRIES_MAX: usize = 300;
const JOIN_RESTS: Duration = Duration::from_millis(200);

/// What a core counts of the entries that it keeps for others.
pub(crate) const RETAINED: [(&str, Counter); 3] = [
    ("log: files archived", |shard| shard.engine().log().archive_counts().0),
    ("log: archived runs read", |shard| shard.engine().log().archive_counts().1),
    ("log: retained entries sent", testing::retained_entries_sent),
];

/// A core's counters of large transactional values.
pub(crate) const VALUE_RECORDS: [(&str, Counter); 2] = [
    ("value records written", |shard| testing::value_records(shard)[0]),
    ("value records collected", |shard| testing::value_records(shard)[1]),
];

/// Stores of a cluster with what they run on.
pub(crate) struct Cluster<'a> {
    pub(crate) simulation: &'a Simulation,
    pub(crate) stores: Vec<Store>,
    /// What the storage of incarnations that have ended has done.
    pub(crate) done: RefCell<Vec<Statistics>>,
    /// What the stores accept.
    limits: ShardLimits,
    /// What the stores that start again are told to join, each as `HOST:PORT`.
    pub(crate) join_list: Vec<String>,
    /// Regions that incarnations that have ended split because they were too large.
    pub(crate) regions_split: Cell<u64>,
    /// How often peers hibernated in those incarnations.
    pub(crate) hibernations: Cell<u64>,
    /// How often they found files gone.
    pub(crate) file_losses: Cell<u64>,
    /// Calls that they have forwarded.
    pub(crate) forwarded: Cell<u64>,
    /// How often they have done each of [`RESHAPINGS`].
    pub(crate) reshaped: [Cell<u64>; RESHAPINGS.len()],
    /// The same of [`RETAINED`].
    pub(crate) retained: [Cell<u64>; RETAINED.len()],
    /// The same of [`VALUE_RECORDS`].
    pub(crate) value_records: [Cell<u64>; VALUE_RECORDS.len()],
}

pub(crate) struct Store {
    pub(crate) host: Host,
    pub(crate) cores: Cell<u16>,
    incarnation: RefCell<Option<Incarnation>>,
    /// How often it has started.
    incarnations: Cell<u64>,
    /// Whether its disk fails: a core of it may stop, or not start.
    pub(crate) is_sick: Cell<bool>,
    /// Where its core 0 listens.
    pub(crate) port: Cell<u16>,
}

impl Store {
    /// The id that the cluster gives to the store that joins at this index.
    pub(crate) fn id(index: usize) -> StoreId {
        StoreId(index as u64 + 1)
    }

    /// The cores that serve; none while the store is down or starting.
    pub(crate) fn shards(&self) -> Vec<Shard> {
        match &*self.incarnation.borrow() {
            Some(incarnation) if self.host.is_up() && incarnation.is_begun() => {
                incarnation.shards()
            }
            _ => Vec::new(),
        }
    }

    /// Whether its metrics say that its clock is far from the cluster's time.
    pub(crate) fn has_wrong_clock(&self) -> bool {
        super::metrics::health(self).samples().iter().any(|sample| {
            sample.label == Some(("cause", Cause::Clock.name()))
                && sample.value == Measured::Level(1.0)
        })
    }

    /// Where its core 0 listens.
    pub(crate) fn address(&self) -> SocketAddr {
        self.host.address(self.port.get())
    }

    /// How often it has started.
    pub(crate) fn incarnations(&self) -> u64 {
        self.incarnations.get()
    }

    /// Why a core of it stopped, or did not start, if one did though no disk failed.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure_report().filter(|_| !self.is_sick.get())
    }

    /// Whether a core of it stopped, or did not start.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure_report().is_some()
    }

    fn failure_report(&self) -> Option<String> {
        let incarnation = self.incarnation.borrow();
        let incarnation = incarnation.as_ref()?;
        incarnation.refused().or_else(|| incarnation.failures().pop())
    }
}

impl<'a> Cluster<'a> {
    /// A cluster of so many stores: the first makes it, the others join.
    pub(crate) fn start(simulation: &'a Simulation, cores: &[u16]) -> Self {
        Self::start_with(simulation, cores, limits())
    }

    /// The same of stores that accept something else.
    pub(crate) fn start_with(
        simulation: &'a Simulation,
        cores: &[u16],
        limits: ShardLimits,
    ) -> Self {
        let mut cluster = Self {
            simulation,
            stores: Vec::new(),
            done: RefCell::default(),
            limits,
            join_list: Vec::new(),
            regions_split: Cell::default(),
            forwarded: Cell::new(0),
            reshaped: Default::default(),
            retained: Default::default(),
            value_records: Default::default(),
            hibernations: Cell::default(),
            file_losses: Cell::default(),
        };
        for cores in cores {
            cluster.add_store(*cores);
        }
        cluster
    }

    /// One more store, on a host of its own.
    pub(crate) fn add_store(&mut self, cores: u16) {
        let number = self.stores.len() + 1;
        let host = self.simulation.add_host(&format!("store-{number}"));
        let first = self.stores.first();
        let join = first.map_or_default(|first| join(&first.host, &host, cores));
        let incarnation = Incarnation::begin_with(&host, cores, &join, self.limits);
        assert!(incarnation.wait(self.simulation, &host), "nothing cuts the power");
        self.stores.push(Store {
            host,
            cores: Cell::new(cores),
            incarnation: RefCell::new(Some(incarnation)),
            incarnations: Cell::new(1),
            is_sick: Cell::new(false),
            port: Cell::new(PORT),
        });
    }

    /// A host for one more store, which is to [join](Self::join) later. It is the last.
    pub(crate) fn expect_store(&mut self) {
        let host = self.simulation.add_host(&format!("store-{}", self.stores.len() + 1));
        let (cores, incarnations) = (Cell::new(1), Cell::new(0));
        self.stores.push(Store {
            host,
            cores,
            incarnation: RefCell::default(),
            incarnations,
            is_sick: Cell::new(false),
            port: Cell::new(PORT),
        });
    }

    /// How many stores have joined; the one that has not is the last.
    pub(crate) fn present(&self) -> usize {
        self.stores.iter().filter(|store| store.incarnations() > 0).count()
    }

    /// Lets the store join that is expected, by whichever store answers, however often that takes.
    pub(crate) async fn join(&self, index: usize, cores: u16) {
        let store = &self.stores[index];
        store.cores.set(cores);
        for member in (0..index).cycle().take(JOIN_TRIES_MAX) {
            let join = join(&self.stores[member].host, &store.host, cores);
            let incarnation = Incarnation::begin_with(&store.host, cores, &join, self.limits);
            while !incarnation.is_begun() && incarnation.refused().is_none() {
                pinion_runtime::sleep(LOOK_EVERY).await;
            }
            let Some(refused) = incarnation.refused() else {
                *store.incarnation.borrow_mut() = Some(incarnation);
                return store.incarnations.set(1);
            };
            log::debug!("-- store {} does not join yet: {refused}", Store::id(index));
            store.host.kill();
            store.host.start();
            pinion_runtime::sleep(JOIN_RESTS).await;
        }
        panic!("store {} does not join", Store::id(index));
    }

    /// Notes what a store's incarnation has done, which has ended or is about to. An incarnation in
    /// which a core failed, though no disk did, is a defect.
    pub(crate) fn end_incarnation(&self, index: usize) {
        let store = &self.stores[index];
        assert_eq!(
            store.failure(),
            None,
            "a core of store {} failed though its disk did not",
            Store::id(index)
        );
        if let Some(incarnation) = store.incarnation.take() {
            self.done.borrow_mut().extend(incarnation.statistics());
            let split = incarnation.shards().iter().map(testing::regions_split).sum::<u64>();
            self.regions_split.update(|before| before + split);
            let quiet = incarnation.shards().iter().map(testing::hibernation_count).sum::<u64>();
            self.hibernations.update(|before| before + quiet);
            let losses = incarnation.shards().iter().map(testing::file_losses).sum::<u64>();
            self.file_losses.update(|before| before + losses);
            let forwarded = incarnation.shards().iter().map(testing::calls_forwarded).sum::<u64>();
            self.forwarded.update(|before| before + forwarded);
            for (sum, (_, count)) in self
                .reshaped
                .iter()
                .zip(RESHAPINGS)
                .chain(self.retained.iter().zip(RETAINED))
                .chain(self.value_records.iter().zip(VALUE_RECORDS))
            {
                sum.update(|before| before + incarnation.shards().iter().map(count).sum::<u64>());
            }
        }
    }

    /// Cuts the power of a store.
    pub(crate) fn cut_power(&self, index: usize) {
        self.end_incarnation(index);
        self.stores[index].host.crash();
    }

    /// Stops a store as its operator does: every core hands over what it leads and answers what is
    /// under way, and then the process ends.
    pub(crate) async fn stop(&self, index: usize) {
        let store = &self.stores[index];
        let stopping: Vec<_> = store
            .shards()
            .into_iter()
            .map(|shard| {
                let stopper = CoreId(STOPPERS + shard.core().0);
                store.host.spawn_core(stopper, async move { shard.stop().await })
            })
            .collect();
        let begun = pinion_runtime::now();
        for stopped in futures_util::future::join_all(stopping).await {
            stopped.expect("nothing ends the process meanwhile").expect("a store stops");
        }
        assert!(
            begun.elapsed() < STOP_MAX,
            "store {} took {:?} to stop",
            Store::id(index),
            begun.elapsed()
        );
        self.end_incarnation(index);
        store.host.kill();
    }

    /// Starts a store that is down, on so many cores; waits until it serves, or goes down again.
    pub(crate) async fn restart(&self, index: usize, cores: u16) {
        let store = &self.stores[index];
        store.host.start();
        self.begin(index, cores).await;
    }

    /// Removes all that a store has on its disk. It is down before and after.
    pub(crate) async fn lose_disk(&self, index: usize) {
        let host = &self.stores[index].host;
        host.start();
        let removed = host.spawn_core(CoreId(0), async {
            fs::remove_dir_all("/store").await.unwrap();
            fs::sync_dir("/").await.unwrap();
        });
        removed.await.expect("nothing ends the process meanwhile");
        host.kill();
    }

    /// Starts the cores of a store whose host is up.
    pub(crate) async fn begin(&self, index: usize, cores: u16) {
        let store = &self.stores[index];
        store.cores.set(cores);
        store.incarnations.set(store.incarnations.get() + 1);
        let addresses = addresses_from(&store.host, store.port.get(), cores);
        let join = Join { stores: self.join_list.clone(), addresses };
        let incarnation =
            Incarnation::begin_at(&store.host, store.port.get(), cores, &join, self.limits);
        *store.incarnation.borrow_mut() = Some(incarnation.clone());
        let begun = pinion_runtime::now();
        while store.host.is_up() && !incarnation.is_begun() {
            if store.is_sick.get() && incarnation.refused().is_some() {
                return;
            }
            assert_eq!(
                incarnation.refused(),
                None,
                "a core of store {} does not start",
                Store::id(index)
            );
            assert!(
                begun.elapsed() < START_MAX,
                "store {} does not start in time",
                Store::id(index)
            );
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }

    /// How many snapshots peers went on from, in this incarnation of their stores and before.
    pub(crate) fn snapshots_installed(&self) -> u64 {
        let there = self.stores.iter().flat_map(Store::shards);
        let there: u64 = there.map(|shard| shard.engine().statistics().snapshots_installed).sum();
        there + self.done.borrow().iter().map(|done| done.snapshots_installed).sum::<u64>()
    }

    /// A client of one store.
    pub(crate) async fn client(&self, index: usize) -> Client {
        Client::connect(self.stores[index].address())
            .await
            .unwrap()
            .with_timeout(Duration::from_secs(2))
    }

    /// Waits until every region has so many voters.
    pub(crate) fn wait_for_voters(&self, voters: usize) {
        self.simulation.block_on(async {
            let client = self.client(0).await;
            for _ in 0..600 {
                let page =
                    client.ask(&admin::Regions { start: Vec::new(), limit: 0 }).await.unwrap();
                let is_full = |info: &pinion_capnp::RegionInfo| {
                    info.region.peers.len() == voters
                        && info.region.peers.iter().all(|peer| peer.role == PeerRole::Voter)
                };
                if page.regions.iter().all(is_full) {
                    return;
                }
                pinion_runtime::sleep(Duration::from_millis(100)).await;
            }
            panic!(
                "regions do not get their peers: {:?}",
                client.ask(&admin::Regions { start: Vec::new(), limit: 0 }).await
            );
        });
    }

    /// Calls stores in turn until one does it.
    pub(crate) async fn until_done<T>(
        &self,
        what: &str,
        call: impl AsyncFn(&Client) -> Option<T>,
    ) -> T {
        const WITHIN: Duration = Duration::from_secs(30);
        let begun = pinion_runtime::now();
        for index in (0..self.stores.len()).cycle() {
            if self.stores[index].host.is_up()
                && let Some(done) = call(&self.client(index).await).await
            {
                return done;
            }
            assert!(begun.elapsed() < WITHIN, "{what}");
            pinion_runtime::sleep(Duration::from_millis(20)).await;
        }
        unreachable!("the places go round")
    }
}

/// Cuts the power of all stores, and starts them after a pause, from `copies` if there are some.
/// Returns copies of the disks as they were.
pub(crate) async fn restart_all(
    cluster: &Cluster<'_>,
    pause: Duration,
    copies: &[DiskCopy],
) -> Vec<DiskCopy> {
    (0..cluster.stores.len()).for_each(|index| cluster.cut_power(index));
    let made = cluster.stores.iter().map(|store| store.host.copy_disk()).collect();
    if !copies.is_empty() {
        super::observer::allow_forks();
    }
    cluster.stores.iter().zip(copies).for_each(|(store, copy)| store.host.restore_disk(copy));
    sleep(pause).await;
    for (index, store) in cluster.stores.iter().enumerate() {
        cluster.restart(index, store.cores.get()).await;
    }
    made
}
