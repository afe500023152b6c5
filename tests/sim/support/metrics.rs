//! Reads the metrics of a simulated store.

use super::cluster::Store;
use pinion_shard::{Measured, StoreHealth};

pub(crate) fn health(store: &Store) -> StoreHealth {
    store.shards().iter().map(|shard| shard.report().health).collect()
}

pub(crate) fn gauge(health: &StoreHealth, name: &str) -> f64 {
    match health.samples().into_iter().find(|sample| sample.name == name).unwrap().value {
        Measured::Level(level) => level,
        other => panic!("{name} is {other:?}"),
    }
}
