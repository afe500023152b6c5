//! Reads the metrics of a simulated store.

use super::cluster::Store;
use pinion_shard::core::health::StoreHealth;
use pinion_shard::core::metrics::{CoreReport, Measured};

pub(crate) fn health(store: &Store) -> StoreHealth {
    store.shards().iter().map(|shard| CoreReport::of(shard).health).collect()
}

pub(crate) fn gauge(health: &StoreHealth, name: &str) -> f64 {
    match health.samples().into_iter().find(|sample| sample.name == name).unwrap().value {
        Measured::Level(level) => level,
        other => panic!("{name} is {other:?}"),
    }
}
