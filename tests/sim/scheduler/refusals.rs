//! What the scheduler must not do: direct stores after it was replaced, begin a drain that cannot
//! end, or give out a store's id twice.

use crate::support::client::{connect_patiently, with_three_stores};
use crate::support::cluster::{Cluster, Store};
use crate::support::regions::next_oracle;
use pinion_capnp::LinkHello;
use pinion_capnp::admin::{self, DrainStore, JoinRequest};
use pinion_capnp_server::link::{LinkClient, SendReport};
use pinion_runtime::sim::{Config, run};
use pinion_scheduler::Heartbeat;
use pinion_types::{CoreId, StoreId};
use std::time::Duration;

/// Pauses the scheduler's store, sends it a heartbeat, and resumes it when it has a successor.
async fn wake_replaced_scheduler(cluster: &Cluster<'_>) {
    let index = next_oracle(cluster, None).await;
    let (connection, sender) = (cluster.client(index).await, (index + 1) % 3);
    let hello = LinkHello {
        known_formats: pinion_capnp::KNOWN_FORMATS,
        cluster: connection.ask(&admin::Info).await.unwrap().cluster,
        from: Store::id(sender),
        from_core: CoreId(0),
        to: Store::id(index),
        addresses: vec![cluster.stores[sender].address().to_string()],
    };
    let link = LinkClient::connect(cluster.stores[index].address(), &hello).await.unwrap();
    let heartbeat = Heartbeat { store: hello.from, sequence: 1, ..Heartbeat::default() };
    let report = SendReport(heartbeat);
    link.ask(&report).await.unwrap();
    cluster.stores[index].host.pause();
    let replace = async {
        next_oracle(cluster, Some(index)).await;
        cluster.stores[index].host.resume();
    };
    let (late, ()) = futures_util::join!(link.ask(&report), replace);
    assert!(late.is_err(), "a scheduler that was replaced has answered a heartbeat");
}

#[test]
fn a_scheduler_that_was_replaced_directs_nobody() {
    for seed in 1..20 {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[1; 3]);
            cluster.wait_for_voters(3);
            simulation.block_on(wake_replaced_scheduler(&cluster));
        });
    }
}

#[test]
fn a_drain_that_has_nowhere_to_go_does_not_begin() {
    with_three_stores(async |cluster| {
        let call = DrainStore { store: StoreId(2), ..DrainStore::default() };
        let drain = connect_patiently(&cluster).await.drain_store(call).await.unwrap();
        assert_eq!((drain.is_draining, drain.without_place.len()), (false, 3));
    });
}

#[test]
fn the_id_of_a_removed_store_is_not_used_again() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        let scheduler = cluster.client(next_oracle(&cluster, None).await).await;
        for token in [4, 5] {
            let join = JoinRequest::new(token, vec![format!("10.9.9.9:{token}")]);
            assert_eq!(scheduler.ask(&join).await.unwrap().store, StoreId(token));
            client.remove_store(StoreId(token)).await.unwrap();
            pinion_runtime::sleep(Duration::from_mins(1)).await;
        }
    });
}
