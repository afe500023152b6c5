//! Regions that change cores while they serve.

use crate::support::client::{connect, with_client_of};
use crate::support::cluster::{Cluster, Store};
use crate::support::convergence;
use crate::support::interrupted_change::{cut_power_at_each_operation, to_core};
use crate::support::observer::Observer;
use crate::support::prewrites::put;
use crate::support::scenario::FAMILY;
use crate::support::store::limits;
use futures_util::future::join_all;
use pinion_capnp::txn::{Header, InRegion};
use pinion_capnp::{Context, RawCall, RawReply, RawRequest};
use pinion_client::{RegionInfo, Timestamp};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_shard::{Shard, testing};
use pinion_txn::Condition;
use pinion_txn::command::AtomicWrite;
use pinion_types::{CoreId, RegionId, StoreId};
use std::cell::Cell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A write that succeeds only if the one before it was done, and it is not done itself.
async fn write_next(to: &pinion_capnp::Client, of: &RegionInfo, caller: u8, number: u32) {
    let context =
        Context { region: of.region.id, epoch: Some(of.region.epoch), ..Context::default() };
    let (context, value) = (Some(Box::new(context)), number.to_be_bytes().to_vec());
    if of.region.contains(b"r") {
        let expected = number.checked_sub(1).map(|before| before.to_be_bytes().to_vec());
        let call = RawCall::CompareAndSwap {
            family: FAMILY,
            key: vec![caller],
            expected,
            value,
            ttl: None,
        };
        let reply = to.call(&RawRequest { context, ..RawRequest::new(call) }).await.unwrap();
        assert!(matches!(reply, RawReply::Swap { swapped: true, .. }), "{reply:?}");
    } else {
        let mutations = vec![put(&[vec![caller], value].concat(), Some(Condition::Absent))];
        let command = AtomicWrite { observed_ts: Timestamp::ZERO, mutations };
        let call = InRegion { header: Header { context, ..Header::default() }, command };
        to.ask_txn(&call).await.unwrap().unwrap();
    }
}

#[test]
fn callers_without_retries_notice_no_move_and_the_leader_stays() {
    with_client_of(limits(), async |cluster, client| {
        for index in 1..3 {
            let region = client.regions().await.unwrap()[index].region.id;
            client.transfer_leader(region, StoreId(1)).await.unwrap();
            let before = client.regions().await.unwrap().remove(index);
            let (snapshots, ends) = (cluster.snapshots_installed(), Cell::new(false));
            let call = async |caller| {
                let (connection, mut number) = (cluster.client(0).await, 0);
                while !ends.get() {
                    write_next(&connection, &before, caller, number).await;
                    number += 1;
                }
                assert!(number > 20, "{number} writes");
            };
            let moves = async {
                for (store, core) in (0..20).flat_map(|round| [(1, round % 2), (2, round % 2)]) {
                    let moved = client.move_to_core(StoreId(store), to_core(region, core)).await;
                    assert_eq!(moved.unwrap().core, CoreId(core));
                    sleep(SECOND / 100).await;
                }
                ends.set(true);
            };
            futures_util::join!(join_all((0..4).map(call)), moves);
            let after = client.regions().await.unwrap().remove(index);
            assert_eq!((after.term, after.leader), (before.term, before.leader));
            assert_eq!(cluster.snapshots_installed(), snapshots);
        }
        convergence::demand(cluster, &mut Observer::default()).await;
    });
}

#[test]
fn a_power_cut_at_any_step_of_a_move_loses_nothing() {
    cut_power_at_each_operation(async |client, [left, right]| {
        client.move_to_core(StoreId(1), to_core(left, 1)).await.is_ok()
            && client.move_to_core(StoreId(1), to_core(right, 0)).await.is_ok()
    });
}

/// The cores of a store that have a replica of the system region.
fn cores_of_system_region(store: &Store) -> Vec<CoreId> {
    let has_it =
        |shard: &&Shard| testing::peers(shard).iter().any(|it| it.region.id == RegionId::SYSTEM);
    store.shards().iter().filter(has_it).map(Shard::core).collect()
}

#[test]
fn the_system_region_begins_on_core_0_of_every_store() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2, 2, 4]);
        cluster.wait_for_voters(3);
        for store in &cluster.stores {
            assert_eq!(cores_of_system_region(store), [CoreId(0)]);
        }
    });
}

#[test]
fn a_system_region_on_another_core_moves_to_core_0() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2, 2, 2]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            for (index, store) in cluster.stores.iter().enumerate() {
                let shard = store.shards().into_iter().find(|it| it.core() == CoreId(0)).unwrap();
                let moving =
                    async move { testing::move_region(&shard, RegionId::SYSTEM, CoreId(1)).await };
                assert!(store.host.spawn_core(CoreId(0), moving).await.unwrap());
                assert_eq!(cores_of_system_region(store), [CoreId(1)]);
                cluster.cut_power(index);
                cluster.restart(index, 2).await;
                let client = connect(&cluster).await;
                // The region moves as a leader on the first store, and as a follower on the others.
                client.transfer_leader(RegionId::SYSTEM, Store::id(0)).await.unwrap();
                let begun = pinion_runtime::now();
                while cores_of_system_region(store) != [CoreId(0)] {
                    assert!(begun.elapsed() < 60 * SECOND, "the region stays on its core");
                    sleep(SECOND / 10).await;
                }
                client.transfer_leader(RegionId::SYSTEM, Store::id(index)).await.unwrap();
                client.scheduler().await.unwrap();
            }
        });
    });
}
