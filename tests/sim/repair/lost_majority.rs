//! Most stores are lost for good, and the cluster goes on without them.

use crate::support::cluster::{Cluster, Store};
use futures_util::future::join_all;
use pinion_client::{Cluster as Client, Error, Options};
use pinion_runtime::sim::{Config, run};
use pinion_shard::testing;
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Region};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const SEEDS: std::ops::RangeInclusive<u64> = 1..=8;
const KEYS: std::ops::Range<u8> = b'b'..b'z';

async fn connect(stores: &[&Store]) -> Client {
    let addresses: Vec<_> = stores.iter().map(|store| store.address()).collect();
    let options = Options { call_timeout: Duration::from_secs(30), ..Options::default() };
    Client::connect(&addresses, options).await.unwrap()
}

/// The regions that a store has.
fn regions_on(store: &Store) -> Vec<Region> {
    let shards = store.shards();
    shards.iter().flat_map(testing::peers).map(|peer| peer.region).collect()
}

/// Three of five stores lose their power while keys are written. The others have the system region.
/// The indexes of those that are left, and of the lost ones.
async fn lose_most(cluster: &Cluster<'_>, client: &Client, seed: u64) -> ([usize; 2], [usize; 3]) {
    let has_system = |index: &usize| {
        regions_on(&cluster.stores[*index]).iter().any(|there| there.start.is_empty())
    };
    let first = (0..5).find(has_system).unwrap();
    let second = (first + 1 + usize::try_from(seed % 4).unwrap()) % 5;
    let lost: Vec<usize> = (0..5).filter(|index| ![first, second].contains(index)).collect();
    let lost = <[usize; 3]>::try_from(lost).unwrap();
    let writes = join_all(KEYS.map(|key| {
        let client = client.with_timeout(Duration::from_secs(2));
        async move { client.put(FAMILY, &[key], b"new", None).await }
    }));
    let cuts = async {
        pinion_runtime::sleep(Duration::from_micros(200 * seed)).await;
        for index in lost {
            cluster.cut_power(index);
        }
    };
    futures_util::join!(writes, cuts);
    crate::support::observer::allow_forks();
    ([first, second], lost)
}

/// Demands that each key has one of these values. Where no region was kept, it may have none.
async fn demand(client: &Client, values: &[&[u8]], kept: &[Region]) {
    for key in KEYS {
        let found = client.get(FAMILY, &[key]).await.unwrap();
        let has_copy = kept.iter().any(|region| region.contains(&Zone::Raw.stored(&[key])));
        let is_right = match &found {
            Some(value) => values.contains(&&value[..]),
            None => !has_copy,
        };
        assert!(is_right, "{}: {found:?}, a copy: {has_copy}", key as char);
    }
}

/// Each region had three replicas, so of some none is left, and of most no majority.
#[test]
fn what_is_left_serves_again_and_the_lost_stores_do_not_disturb_it() {
    for seed in crate::support::seeds::fixed(SEEDS) {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[1; 5]);
            cluster.wait_for_voters(3);
            simulation.block_on(async {
                let client = connect(&cluster.stores.iter().collect::<Vec<_>>()).await;
                let borders: Vec<_> = KEYS.step_by(3).map(|key| vec![key]).collect();
                client.split(&borders).await.unwrap();
                for key in KEYS {
                    client.put(FAMILY, &[key], b"old", None).await.unwrap();
                }
                // The scheduler spreads the regions meanwhile.
                pinion_runtime::sleep(Duration::from_mins(1)).await;
                let (left, lost) = lose_most(&cluster, &client, seed).await;

                let left = left.map(|index| &cluster.stores[index]);
                let kept: Vec<Region> = left.iter().flat_map(|store| regions_on(store)).collect();
                let client = connect(&left).await;
                let remains = client.remains().await.unwrap();
                assert!(remains.stopped().count() > 0, "{remains:?}");
                let ids = lost.map(Store::id);
                let refused = client.recover(&ids[1..]).await.err();
                assert!(matches!(refused, Some(Error::Refused(_))), "{refused:?}");
                let rest = client.recover(&ids).await.unwrap();
                assert_ne!(rest.id(), client.id());
                demand(&rest, &[b"old", b"new"], &kept).await;
                for key in KEYS {
                    rest.put(FAMILY, &[key], b"newest", None).await.unwrap();
                }

                for index in lost {
                    cluster.restart(index, 1).await;
                }
                pinion_runtime::sleep(Duration::from_secs(30)).await;
                demand(&rest, &[b"newest"], &kept).await;
                let others = connect(&[&cluster.stores[lost[0]]]).await;
                assert_eq!(others.id(), client.id(), "they are still the old cluster");
                for store in left {
                    assert_eq!(store.failure(), None);
                }
            });
        });
    }
}

#[test]
fn a_doubted_follower_goes_on_with_the_entries_that_it_had_put_off() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = connect(&cluster.stores.iter().collect::<Vec<_>>()).await;
            pinion_runtime::sleep(Duration::from_mins(1)).await;
            for key in KEYS {
                client.put(FAMILY, &[key], b"old", None).await.unwrap();
            }
            pinion_runtime::sleep(Duration::from_millis(5)).await;
            let with_backlog = |index: usize| {
                let peer = testing::peers(&cluster.stores[index].shards()[0])
                    .into_iter()
                    .find(|peer| peer.region.contains(&Zone::Raw.stored(b"b")))?;
                (!peer.text.contains(" 0 to apply")).then_some((index, peer.region))
            };
            let (left, region) = (0..3).find_map(with_backlog).expect("a follower has a backlog");
            let lost = [1, 2].map(|step| (left + step) % 3);
            for index in lost {
                cluster.cut_power(index);
            }
            testing::doubt(&cluster.stores[left].shards()[0], region.id);
            pinion_runtime::sleep(Duration::from_secs(5)).await;
            let client = connect(&[&cluster.stores[left]]).await;
            let rest = client.recover(&lost.map(Store::id)).await.unwrap();
            demand(&rest, &[b"old"], &[region]).await;
        });
    });
}
