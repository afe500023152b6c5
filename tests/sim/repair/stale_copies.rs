//! Stores that come back with old copies of their directories: they have forgotten what they
//! promised since. See `pinion_shard`'s `cluster/log_positions.rs` and `cluster/recovery.rs`.

use crate::support::cluster::{Cluster, Store};
use crate::support::convergence::{self, CHECKER};
use crate::support::observer::{Observer, allow_forks};
use crate::support::scenario::{FAMILY, LOOK_EVERY};
use crate::support::seeds;
use crate::support::store::{REPLICAS, limits};
use futures_util::future::{Either, select};
use pinion_capnp::admin::{Info, Introduce, Introduced, Split};
use pinion_capnp_server::AdminService;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_shard::testing;
use pinion_types::StoreId;
use pinion_types::incarnation::Incarnations;
use std::cell::{Cell, RefCell};
use std::time::Duration;

const STORES: usize = 3;
/// How long the cluster may take to serve after its stores have started.
const SERVES_WITHIN: Duration = Duration::from_mins(1);

fn key(number: u64) -> Vec<u8> {
    format!("key-{number:06}").into_bytes()
}

/// Writes keys one after the other, whoever leads.
struct Writer<'a> {
    cluster: &'a Cluster<'a>,
    acknowledged: RefCell<Vec<u64>>,
    next: Cell<u64>,
    ends: Cell<bool>,
}

impl<'a> Writer<'a> {
    fn new(cluster: &'a Cluster<'a>) -> Self {
        Self {
            cluster,
            acknowledged: RefCell::default(),
            next: Cell::new(0),
            ends: Cell::new(false),
        }
    }

    /// Writes a key; whether it was acknowledged.
    async fn write(&self, number: u64) -> bool {
        for index in 0..self.cluster.stores.len() {
            if self.cluster.stores[index].shards().is_empty() {
                continue;
            }
            let client = self.cluster.client(index).await;
            if client.put(FAMILY, &key(number), b"value", None).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn run(&self) {
        while !self.ends.get() {
            let number = self.next.get();
            self.next.set(number + 1);
            if self.write(number).await {
                self.acknowledged.borrow_mut().push(number);
            }
            pinion_runtime::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn write_for(&self, time: Duration) {
        self.ends.set(false);
        futures_util::join!(self.run(), async {
            pinion_runtime::sleep(time).await;
            self.ends.set(true);
        });
    }

    /// Splits the region of the keys.
    async fn split(&self) {
        let begun = pinion_runtime::now();
        for index in (0..self.cluster.stores.len()).cycle() {
            if !self.cluster.stores[index].shards().is_empty() {
                let client = self.cluster.client(index).await;
                if client.ask(&Split::raw(vec![key(20)])).await.is_ok() {
                    return;
                }
            }
            assert!(begun.elapsed() < SERVES_WITHIN, "the region is split");
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until the cluster takes a write.
    async fn wait_until_served(&self) {
        let begun = pinion_runtime::now();
        while !self.write(u64::MAX / 2).await {
            assert!(begun.elapsed() < SERVES_WITHIN, "the cluster serves again");
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }

    /// Demands that the cluster has these keys.
    async fn demand(&self, numbers: &[u64]) {
        for number in numbers {
            let begun = pinion_runtime::now();
            loop {
                let mut read = None;
                for index in 0..self.cluster.stores.len() {
                    let client = self.cluster.client(index).await;
                    if let Ok(value) = client.get(FAMILY, &key(*number)).await {
                        read = Some(value);
                        break;
                    }
                }
                if let Some(value) = read {
                    assert!(value.is_some(), "key {number} was acknowledged, and is lost");
                    break;
                }
                assert!(begun.elapsed() < SERVES_WITHIN, "key {number} can be read");
                pinion_runtime::sleep(LOOK_EVERY).await;
            }
        }
    }
}

/// The orders in which three stores can start.
const ORDERS: [[usize; STORES]; 6] =
    [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// All stores come back from copies that were made one after the other while the cluster was
/// written to.
#[test]
fn copies_made_one_after_the_other_make_one_cluster_again() {
    let _: u64 = seeds::play("copies_made_one_after_the_other", 6, 20, |seed| {
        run(Config::new(seed), |simulation| {
            crate::support::store::choose_retention(seed);
            let cluster = Cluster::start_with(simulation, &[1; STORES], limits());
            cluster.wait_for_voters(REPLICAS);
            let order = ORDERS[usize::try_from(seed).unwrap() % ORDERS.len()];
            simulation.block_on(async {
                let writer = Writer::new(&cluster);
                writer.write_for(Duration::from_millis(500)).await;
                let before_copies = writer.acknowledged.borrow().clone();
                assert!(before_copies.len() > 10, "{} keys", before_copies.len());
                let mut copies = Vec::new();
                for index in 0..STORES {
                    cluster.stop(index).await;
                    copies.push(cluster.stores[index].host.copy_disk());
                    // The first copy does not have the region that this makes, the others do.
                    if index == 0 && seed.is_multiple_of(2) {
                        writer.split().await;
                    }
                    writer.write_for(Duration::from_secs(1)).await;
                    cluster.restart(index, 1).await;
                    writer.write_for(Duration::from_secs(3)).await;
                }
                allow_forks();
                for (index, copy) in copies.iter().enumerate() {
                    cluster.cut_power(index);
                    cluster.stores[index].host.restore_disk(copy);
                }
                for index in order {
                    cluster.restart(index, 1).await;
                    pinion_runtime::sleep(Duration::from_secs(2)).await;
                }
                writer.wait_until_served().await;
                writer.demand(&before_copies).await;
                convergence::demand(&cluster, &mut Observer::default()).await;
                writer.demand(&before_copies).await;
                demand_trust(&cluster).await;
            });
        });
        1
    });
}

/// One store comes back from an old copy, while the others were written to all the time.
#[test]
fn a_store_from_an_old_copy_is_filled_again() {
    let _: u64 = seeds::play("a_store_from_an_old_copy", 4, 20, |seed| {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start_with(simulation, &[1; STORES], limits());
            cluster.wait_for_voters(REPLICAS);
            let index = usize::try_from(seed).unwrap() % STORES;
            simulation.block_on(async {
                let writer = Writer::new(&cluster);
                writer.write_for(Duration::from_millis(300)).await;
                cluster.stop(index).await;
                let copy = cluster.stores[index].host.copy_disk();
                cluster.restart(index, 1).await;
                writer.write_for(Duration::from_secs(4)).await;
                cluster.cut_power(index);
                cluster.stores[index].host.restore_disk(&copy);
                cluster.restart(index, 1).await;
                writer.write_for(Duration::from_secs(2)).await;
                convergence::demand(&cluster, &mut Observer::default()).await;
                let written = writer.acknowledged.borrow().clone();
                writer.demand(&written).await;
                demand_trust(&cluster).await;
            });
        });
        1
    });
}

/// With two stores the first has the only voters. It comes back from an old copy, and the learners
/// of the second have entries that it has forgotten.
#[test]
fn a_store_with_the_only_voters_comes_back_from_an_old_copy() {
    let _: u64 = seeds::play("the_only_voters_from_an_old_copy", 4, 20, |seed| {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start_with(simulation, &[1; 2], limits());
            simulation.block_on(async {
                let writer = Writer::new(&cluster);
                writer.write_for(Duration::from_secs(4)).await;
                cluster.stop(0).await;
                let copy = cluster.stores[0].host.copy_disk();
                let before_copy = writer.acknowledged.borrow().clone();
                cluster.restart(0, 1).await;
                writer.write_for(Duration::from_secs(4)).await;
                cluster.cut_power(0);
                allow_forks();
                cluster.stores[0].host.restore_disk(&copy);
                cluster.restart(0, 1).await;
                writer.wait_until_served().await;
                writer.demand(&before_copy).await;
                writer.write_for(Duration::from_secs(4)).await;
                convergence::demand(&cluster, &mut Observer::default()).await;
                demand_trust(&cluster).await;
            });
        });
        1
    });
}

/// A call is done to its end although its caller has gone. Else nothing could be saved any more.
#[test]
fn a_report_is_saved_although_its_sender_has_gone() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start_with(simulation, &[1], limits());
        let store = &cluster.stores[0];
        let shard = store.shards()[0].clone();
        let reports = store.host.spawn_core(CHECKER, async move {
            let admin = testing::admin_service(&shard);
            let info = admin.info(Info).await.unwrap();
            let report = |id| {
                let mut incarnations = Incarnations::default();
                incarnations.begin(id, vec![1], 1);
                admin.introduce(Introduce {
                    cluster: info.cluster,
                    to: info.store,
                    store: StoreId(id),
                    incarnations,
                    doubted: Vec::new(),
                })
            };
            let first =
                select(Box::pin(report(8)), Box::pin(sleep(Duration::from_micros(1)))).await;
            assert!(matches!(first, Either::Right(_)), "the disk takes longer");
            drop(first);
            let second = select(Box::pin(report(9)), Box::pin(sleep(SERVES_WITHIN))).await;
            assert!(matches!(second, Either::Left((Ok(Introduced::Whole), _))), "it is saved");
        });
        simulation.block_on(reports).expect("the host stays up");
    });
}

/// Waits until no peer is doubted any more.
async fn demand_trust(cluster: &Cluster<'_>) {
    let begun = pinion_runtime::now();
    let doubted = || {
        let peers = cluster.stores.iter().flat_map(Store::shards);
        let peers = peers.flat_map(|shard| testing::peers(&shard));
        peers.filter(|peer| peer.is_doubted).map(|peer| peer.text).collect::<Vec<_>>()
    };
    while !doubted().is_empty() {
        assert!(begun.elapsed() < SERVES_WITHIN, "peers are still doubted: {:#?}", doubted());
        pinion_runtime::sleep(LOOK_EVERY).await;
    }
}
