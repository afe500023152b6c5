//! A cluster's first lease needs all of its stores.

use super::HOUR;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use pinion_client::{ErrorCode, Options};
use pinion_runtime::sim::{Config, run};
use std::time::Duration;

#[test]
fn a_store_that_joined_just_before_the_leader_restarted_counts() {
    for seed in 1..=5 {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[1, 1]);
            let leader = &cluster.stores[0];
            // The leader has not yet saved its copy of the list of stores.
            cluster.cut_power(0);
            cluster.cut_power(1);
            // It records its new address before it reads the list, and a slow disk prolongs that.
            leader.port.update(|port| port + 100);
            simulation.block_on(async {
                leader.host.set_io_latency(Duration::from_millis(20)..Duration::from_millis(40));
                cluster.restart(0, 1).await;
                let client = Client::connect(&[leader.address()], Options::default()).await;
                let granted = client.unwrap().grant_lease(HOUR).await;
                assert_eq!(granted.map_err(|it| it.code()), Err(Some(ErrorCode::LeasesNotReady)));
            });
        });
    }
}
