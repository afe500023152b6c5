//! How many writes of the logs callers cause.

use crate::support::client::connect;
use crate::support::cluster::Cluster;
use futures_util::future::join_all;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_types::ColumnFamily;
use std::time::Duration;

const PUTS: u64 = 100;

#[test]
fn a_put_is_synced_once_on_each_store() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1, 1, 1]);
        cluster.wait_for_voters(3);

        let groups = simulation.block_on(groups_for(&cluster, 1, Duration::from_millis(4)));
        assert!(groups < 3 * PUTS + PUTS / 2, "{groups} groups");
    });
}

#[test]
fn callers_that_were_answered_together_share_their_next_write() {
    let network_delay = Duration::from_micros(20)..Duration::from_micros(80);
    let io_latency = Duration::from_micros(200)..Duration::from_micros(250);
    run(Config { io_latency, network_delay, ..Config::new(1) }, |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        let groups = simulation.block_on(groups_for(&cluster, 4, Duration::ZERO));
        assert!(groups < PUTS + PUTS / 2, "{groups} groups");
    });
}

/// The groups that all stores write while each caller makes [`PUTS`] puts.
async fn groups_for(cluster: &Cluster<'_>, callers: usize, pause: Duration) -> u64 {
    let groups = || -> u64 {
        let shards = cluster.stores.iter().flat_map(crate::support::cluster::Store::shards);
        shards.map(|shard| shard.engine().log().durable_through()).sum()
    };
    let clients = join_all((0..callers).map(|_| connect(cluster))).await;
    let before = groups();
    let calls = clients.iter().map(async |client| {
        for _ in 0..PUTS {
            client.put(ColumnFamily::Default, b"key", b"value", None).await.unwrap();
            sleep(pause).await;
        }
    });
    join_all(calls).await;
    groups() - before
}
