//! Merges, step by step. `faults` has those that something interrupts.

mod faults;

use crate::support::client::{Client, connect, read, with_client_of};
use crate::support::cluster::{Cluster, Store};
use crate::support::convergence;
use crate::support::data::{fill, key};
use crate::support::observer::Observer;
use crate::support::regions::{merge, split, until};
use crate::support::scenario::FAMILY;
use crate::support::single_store::alone;
use crate::support::store::limits;
use pinion_capnp::RawCall;
use pinion_capnp::txn::GetKeys;
use pinion_client::{Changes, MergeRegions, TxnRefusal, Zone};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_shard::ShardLimits;
use pinion_txn::Key;
use pinion_txn::command::Commit;
use pinion_types::{RegionId, StoreId};
use std::ops::Range;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

async fn delete(client: &Client, keys: Range<u32>) {
    let (start, end) = (key(keys.start), key(keys.end));
    client.call(RawCall::DeleteRange { family: FAMILY, start, end }).await.unwrap();
}

/// The first keys of the raw regions.
async fn borders(client: &Client) -> Vec<Vec<u8>> {
    let regions = client.regions().await.unwrap();
    regions.iter().filter_map(|it| Some(Zone::Raw.caller_key(&it.region.start)?.to_vec())).collect()
}

#[test]
fn a_merge_shares_tables_and_brings_no_deleted_key_back() {
    for (border, deleted) in [(90, 90..100), (10, 0..10)] {
        alone(async |there| {
            let client = &there.client;
            fill(client, 0..100).await;
            let both = split(client, Zone::Raw, &key(border)).await;
            delete(client, deleted.clone()).await;
            let engine = there.store.shards()[0].engine().clone();
            let tables = |region| engine.tree(region).unwrap().state().tables;
            let is_emptied = async || both.iter().any(|region| tables(*region).is_empty());
            until("the deleted keys and their tombstone are dropped", SECOND, is_emptied).await;
            let shared = both.map(tables).concat();
            assert_eq!(shared[0].meta.entries, 100, "the other region's file has them still");
            let merged = merge(client, both).await.unwrap().region;
            assert_eq!((merged.id, &tables(merged.id)[0].meta), (both[0], &shared[0].meta));
            for number in 0..100 {
                let value = client.get(FAMILY, &key(number)).await.unwrap();
                assert_eq!(value.is_none(), deleted.contains(&number), "key {number}");
            }
        });
    }
}

#[test]
fn writes_after_a_merge_replace_those_of_the_busier_region() {
    with_client_of(limits(), async |cluster, client| {
        let both = split(client, Zone::Raw, &key(1)).await;
        fill(client, 0..100).await;
        merge(client, both).await.unwrap();
        assert!(client.get(FAMILY, &key(99)).await.unwrap().is_some());
        client.put(FAMILY, &key(99), b"new", None).await.unwrap();
        fill(client, 100..700).await;
        assert_eq!(client.get(FAMILY, &key(99)).await.unwrap().unwrap(), "new");
        convergence::demand(cluster, &mut Observer::default()).await;
    });
}

#[test]
fn a_client_that_knew_both_regions_writes_one_batch_to_the_merged_one() {
    with_client_of(limits(), async |cluster, client| {
        let both = split(client, Zone::Raw, &key(1)).await;
        let write = async || client.batch_delete(FAMILY, &[key(0), key(1)]).await;
        assert!(write().await.is_err());
        merge(&connect(cluster).await, both).await.unwrap();
        sleep(2 * SECOND).await;
        write().await.unwrap();
    });
}

#[test]
fn a_merge_keeps_the_locks_of_both_regions() {
    alone(async |there| {
        let both = split(&there.client, Zone::Transactional, b"m").await;
        let locked = [(b"a", there.lock(&[b"a"]).await), (b"x", there.lock(&[b"x"]).await)];
        merge(&there.client, both).await.unwrap();
        for (key, start_ts) in locked {
            let read_ts = Some(there.client.timestamp().await.unwrap());
            let keys = vec![Key::new(key)];
            let found = there.ask(GetKeys { keys: keys.clone(), read_ts }).await.unwrap();
            assert!(matches!(found, Err(TxnRefusal::Locked(_))), "a read passed a lock: {found:?}");
            let commit_ts = there.client.timestamp().await.unwrap();
            let commit = Commit { start_ts: start_ts.unwrap(), commit_ts, keys };
            there.ask(commit).await.unwrap().unwrap();
            assert!(read(&there.client, key).await.is_some());
        }
    });
}

#[test]
fn a_commit_after_a_merge_is_above_the_reads_of_both_regions() {
    alone(async |there| {
        let both = split(&there.client, Zone::Transactional, b"m").await;
        for key in [b"a", b"z"] {
            there.client.atomic_write(Changes::default().put(key, b"")).await.unwrap();
        }
        let start_ts = there.client.timestamp().await.unwrap();
        let read_ts = there.client.timestamp().await.unwrap();
        let get = GetKeys { keys: vec![Key::new(b"x")], read_ts: Some(read_ts) };
        assert_eq!(there.ask_as_of(read_ts, get).await.unwrap().unwrap()[0].value, None);
        merge(&there.client, both).await.unwrap();
        let commit_ts = there.commit_blindly(start_ts, b"x").await;
        assert!(commit_ts > read_ts, "a commit changed what was read");
    });
}

#[test]
fn a_key_that_has_expired_in_the_source_stays_expired() {
    with_client_of(limits(), async |cluster, client| {
        let both = split(client, Zone::Raw, b"m").await;
        client.transfer_leader(both[0], StoreId(1)).await.unwrap();
        client.transfer_leader(both[1], StoreId(2)).await.unwrap();
        client.put(FAMILY, b"x", b"", Some(60 * SECOND)).await.unwrap();
        // Only the source has a call while the cluster's time is ahead.
        cluster.stores.iter().for_each(|store| store.host.put_wall_clock_forward(100 * SECOND));
        sleep(8 * SECOND).await;
        assert_eq!(client.get(FAMILY, b"x").await.unwrap(), None);
        cluster.stores.iter().for_each(|store| store.host.put_wall_clock_back(100 * SECOND));
        sleep(8 * SECOND).await;
        merge(client, both).await.unwrap();
        assert_eq!(client.get(FAMILY, b"x").await.unwrap(), None);
    });
}

#[test]
fn emptied_regions_merge_by_themselves_but_not_over_a_split_by_hand() {
    run(Config::new(1), |simulation| {
        let small = ShardLimits { region_split_bytes: 16 << 10, ..limits() };
        let cluster = Cluster::start_with(simulation, &[2, 1, 2, 1], small);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            split(&client, Zone::Raw, &key(100)).await;
            fill(&client, 0..800).await;
            sleep(60 * SECOND).await;
            let full = borders(&client).await;
            assert!(full.len() > 12, "{} regions", full.len());
            // A split by hand where a store has split makes that border stay, once.
            let pinned = &full[10..=10];
            client.split(pinned).await.unwrap();
            assert!(client.split(pinned).await.unwrap_err().to_string().contains("already"));
            for index in 0..cluster.stores.len() {
                cluster.cut_power(index);
            }
            for (index, store) in cluster.stores.iter().enumerate() {
                cluster.restart(index, store.cores.get()).await;
            }
            sleep(20 * SECOND).await;
            let client = connect(&cluster).await;
            delete(&client, 0..799).await;
            let left = [Vec::new(), key(100), pinned[0].clone()];
            until("three regions are left", SECOND, async || borders(&client).await == left).await;
            sleep(30 * SECOND).await;
            assert_eq!(borders(&client).await, left);
            assert!(client.get(FAMILY, &key(799)).await.unwrap().is_some());
            convergence::demand(&cluster, &mut Observer::default()).await;
            assert!(!cluster.stores.iter().any(has_staged));
        });
    });
}

fn has_staged(store: &Store) -> bool {
    store.host.files().iter().any(|(name, _)| name.contains("/merges/"))
}
