//! A cluster's first lease needs only a quorum of the system region.

use super::HOUR;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use pinion_client::Options;
use pinion_runtime::sim::{Config, run};

#[test]
fn the_first_lease_is_granted_while_a_store_has_never_answered() {
    for seed in 1..=5 {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[1, 1]);
            let leader = &cluster.stores[0];
            cluster.cut_power(0);
            cluster.cut_power(1);
            simulation.block_on(async {
                cluster.restart(0, 1).await;
                let client = Client::connect(&[leader.address()], Options::default()).await;
                client.unwrap().grant_lease(HOUR).await.unwrap();
            });
        });
    }
}
