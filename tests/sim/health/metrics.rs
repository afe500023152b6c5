//! The metrics of stores while others fail, and while the scheduler moves.

use crate::support::client::{connect_patiently, with_three_stores};
use crate::support::cluster::{Cluster, Store};
use crate::support::metrics::health;
use crate::support::regions::next_oracle;
use crate::support::scenario::region_of;
use crate::support::store::limits;
use pinion_capnp::admin::ChangeRules;
use pinion_capnp::{PeerChange, PeerChangeKind};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_scheduler::Rule;
use pinion_shard::{Measured, ShardLimits};
use pinion_types::key::Zone;
use std::collections::BTreeMap;
use std::time::Duration;

/// The metrics show a change within this time.
const NOTICED: Duration = Duration::from_secs(5);

#[track_caller]
fn demand(store: &Store, is_ready: bool, gauges: &[(&str, u32)]) {
    let health = health(store);
    assert_eq!(health.outages().is_empty(), is_ready, "{health:#?}");
    for (name, value) in gauges {
        let sample = health.samples().into_iter().find(|sample| sample.name == *name).unwrap();
        assert_eq!(sample.value, Measured::Level(f64::from(*value)), "{name} of {health:#?}");
    }
}

#[test]
fn both_sides_of_a_partition_tell_what_they_have_lost() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2; 3]);
        cluster.wait_for_voters(3);
        for alone in 0..3 {
            simulation.heal_all();
            simulation.run_for(2 * NOTICED);
            for store in &cluster.stores {
                demand(store, true, &[("stores", 3), ("stores_down", 0)]);
                demand(store, true, &[("regions_with_missing_voters", 0)]);
                demand(store, true, &[("stores_that_may_be_lost", 1)]);
            }
            let others = [1, 2].map(|step| &cluster.stores[(alone + step) % 3]);
            let alone = &cluster.stores[alone];
            for other in others {
                simulation.partition(&alone.host, &other.host);
            }
            simulation.run_for(NOTICED);
            demand(alone, false, &[("stores_down", 2), ("regions_without_leader", 3)]);
            demand(alone, false, &[("scheduler_running", 0), ("scheduler_reachable", 0)]);
            for other in others {
                demand(other, true, &[("stores_down", 1), ("regions_without_leader", 0)]);
                demand(other, true, &[("regions_with_missing_voters", 3)]);
                demand(other, true, &[("stores_that_may_be_lost", 0)]);
            }
        }
    });
}

#[test]
fn a_learner_and_a_store_without_replicas_notice_that_the_quorum_is_lost() {
    run(Config::new(1), |simulation| {
        let by_hand = ShardLimits { replicas: 0, ..limits() };
        let cluster = Cluster::start_with(simulation, &[1; 3], by_hand);
        simulation.block_on(async {
            let region = region_of(&cluster, b"key").unwrap();
            let add = [PeerChange { store: Store::id(1), kind: PeerChangeKind::AddLearner }];
            connect_patiently(&cluster).await.change_peers(region, &add).await.unwrap();
            sleep(NOTICED).await;
            for store in &cluster.stores {
                demand(store, true, &[("regions_without_leader", 0)]);
            }
            cluster.cut_power(0);
            sleep(NOTICED).await;
            demand(&cluster.stores[1], false, &[("regions_without_quorum", 1)]);
            demand(&cluster.stores[2], false, &[("stores_down", 1), ("scheduler_reachable", 0)]);
        });
    });
}

#[test]
fn a_store_that_was_removed_is_not_down() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        cluster.cut_power(2);
        sleep(NOTICED).await;
        demand(&cluster.stores[0], true, &[("stores", 3), ("stores_down", 1)]);
        client.remove_store(Store::id(2)).await.unwrap();
        sleep(NOTICED).await;
        demand(&cluster.stores[0], true, &[("stores", 2), ("stores_down", 0)]);
    });
}

#[test]
fn a_rule_may_ask_for_one_voter_and_the_scheduler_sees_its_loss() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        let (start, end) = (vec![Zone::Raw.prefix()], vec![Zone::Transactional.prefix()]);
        let rule = Rule { name: "one".into(), start, end, replicas: Some(1), ..Rule::default() };
        client.rules(ChangeRules::Set(rule)).await.unwrap();
        sleep(6 * NOTICED).await;
        for store in &cluster.stores {
            demand(store, true, &[("regions_with_few_voters", 0)]);
        }
        let regions = client.regions().await.unwrap();
        let single = regions.iter().find(|info| info.region.peers.len() == 1).unwrap();
        let lost = (0..3).find(|index| single.region.peer_on(Store::id(*index)).is_some()).unwrap();
        let other = (lost + 1) % 3;
        client.transfer_leader(regions[0].region.id, Store::id(other)).await.unwrap();
        sleep(NOTICED).await;
        cluster.cut_power(lost);
        sleep(NOTICED).await;
        demand(&cluster.stores[other], true, &[("scheduler_regions_without_leader", 1)]);
        demand(&cluster.stores[other], true, &[("scheduler_lacks_regions", 0)]);
        // The next scheduler never hears of the region.
        let next = (lost + 2) % 3;
        client.transfer_leader(regions[0].region.id, Store::id(next)).await.unwrap();
        sleep(NOTICED).await;
        demand(&cluster.stores[next], true, &[("scheduler_lacks_regions", 1)]);
        demand(&cluster.stores[other], true, &[("scheduler_regions_without_leader", 0)]);
    });
}

#[test]
fn a_rule_that_needs_more_stores_is_counted() {
    with_three_stores(async |cluster| {
        let start = vec![Zone::Transactional.prefix()];
        let rule = Rule { name: "five".into(), start, replicas: Some(5), ..Rule::default() };
        connect_patiently(&cluster).await.rules(ChangeRules::Set(rule)).await.unwrap();
        sleep(NOTICED).await;
        let scheduler = &cluster.stores[next_oracle(&cluster, None).await];
        demand(scheduler, true, &[("scheduler_unmet_rules", 1)]);
    });
}

/// The counters of a store with one core.
fn counters(store: &Store) -> BTreeMap<String, u64> {
    let samples = store.shards()[0].report().samples.into_iter();
    let counts = samples.filter_map(|sample| {
        let name = format!("{}{}", sample.name, sample.label.unwrap_or_default().1);
        match sample.value {
            Measured::Count(count) => Some((name, count)),
            Measured::Times { counts, .. } => Some((name, counts.iter().sum())),
            Measured::Level(_) => None,
        }
    });
    counts.collect()
}

#[test]
fn no_counter_falls_when_the_scheduler_leaves_and_returns() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        let system = client.regions().await.unwrap()[0].region.id;
        client.timestamps(1000).await.unwrap();
        let first = next_oracle(&cluster, None).await;
        let mut before: Vec<_> = cluster.stores.iter().map(counters).collect();
        assert!(before[first]["timestamps_issued_total"] >= 1000);
        assert!(before[0]["operators_begun_total"] > 0);
        for step in 1..=3 {
            client.transfer_leader(system, Store::id((first + step) % 3)).await.unwrap();
            client.split(&[step.to_string().into_bytes()]).await.unwrap();
            sleep(NOTICED).await;
            client.timestamp().await.unwrap();
            for (store, before) in cluster.stores.iter().zip(&mut before) {
                let after = counters(store);
                assert!(after.keys().eq(before.keys()));
                let fallen: Vec<_> =
                    after.iter().filter(|(name, count)| **count < before[*name]).collect();
                assert!(fallen.is_empty(), "{fallen:?} after {before:?}");
                *before = after;
            }
        }
    });
}
