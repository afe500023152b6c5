//! The shares of a core's memory, and the metrics of its tables.

use crate::support::cluster::Cluster;
use crate::support::scenario::{FAMILY, LOOK_EVERY};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_shard::{Measured, Shard};

fn level(shard: &Shard, name: &str, label: &str) -> f64 {
    let mut samples = shard.report().samples.into_iter();
    let found = samples.find(|it| it.name == name && it.label.is_some_and(|it| it.1 == label));
    let Measured::Level(level) = found.unwrap().value else { panic!("{name} is no gauge") };
    level
}

#[test]
fn metrics_show_the_shares_and_the_last_level() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let (client, shard) = (cluster.client(0).await, cluster.stores[0].shards().remove(0));
            for number in 0..400_u32 {
                client.put(FAMILY, &number.to_be_bytes(), &[7; 1000], None).await.unwrap();
            }
            while !shard.engine().is_settled() {
                sleep(LOOK_EVERY).await;
            }
            assert!(level(&shard, "level_bytes", "7") > 100_000.0);
            for share in ["memtables", "log_index", "filters", "indexes", "connections"] {
                assert!(level(&shard, "memory_share_bytes", share) > 0.0, "{share}");
            }
        });
    });
}
