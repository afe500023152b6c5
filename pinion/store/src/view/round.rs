//! One question to every store for its load and its clients, and the answers.

use super::Summary;
use futures_util::future::{join, join_all};
use pinion_capnp::admin::{ClientList, ListClients};
use pinion_client::{Cluster, RegionId, ReplicaLoad, StoreId, StoreLoad};
use pinion_runtime::{Instant, now};
use std::collections::{BTreeMap, BTreeSet};

/// Connections in a view.
const CLIENTS_MAX: u32 = 20;

#[derive(Default)]
pub(super) struct Round {
    pub(super) asked: Instant,
    pub(super) loads: BTreeMap<StoreId, StoreLoad>,
    pub(super) silent: BTreeSet<StoreId>,
    pub(super) clients: ClientList,
    /// Stores that have told their load, but not their clients.
    pub(super) without_clients: Vec<StoreId>,
}

impl Round {
    pub(super) async fn ask(cluster: &Cluster, summary: &Summary) -> Self {
        let mut round = Self { asked: now(), ..Self::default() };
        let stores = summary.stores.iter().map(|(record, _)| record.id);
        let mut request = ListClients::default();
        request.limit = CLIENTS_MAX;
        let ask =
            |store| join(cluster.store_load(store), cluster.store_clients(store, &request, false));
        let answers = join_all(stores.clone().map(ask)).await;
        for (store, (answer, clients)) in stores.zip(answers) {
            match clients {
                Ok(clients) => round.clients.add(clients),
                Err(_) if answer.is_ok() => round.without_clients.push(store),
                Err(_) => {}
            }
            match answer {
                Ok(load) => _ = round.loads.insert(store, load),
                Err(_) => _ = round.silent.insert(store),
            }
        }
        round.clients.sort_and_cut(&request);
        round
    }

    /// The replicas that have load, each with its store.
    pub(super) fn replicas(&self) -> BTreeMap<RegionId, Vec<(StoreId, &ReplicaLoad)>> {
        let mut regions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (store, load) in &self.loads {
            for replica in &load.replicas {
                regions.entry(replica.region).or_default().push((*store, replica));
            }
        }
        regions
    }

    /// Whether a store has come or gone since the summary, or a region that it lacks has load.
    pub(super) fn contradicts(&self, summary: &Summary) -> bool {
        let mut unknown = self.replicas();
        for info in &summary.regions {
            unknown.remove(&info.region.id);
        }
        let mut stores = summary.stores.iter();
        !unknown.is_empty()
            || stores.any(|(record, info)| info.is_none() != self.silent.contains(&record.id))
    }

    /// The busy share of a core that has answered.
    pub(super) fn busy(&self, store: StoreId, core: usize) -> Option<f64> {
        let core = self.loads.get(&store)?.cores.get(core)?;
        (!core.is_stalled).then(|| share(core.busy_us))
    }
}

/// Microseconds a second, as a share from 0 to 1.
pub(super) fn share(micros: u64) -> f64 {
    (super::model::float(micros) / 1e6).min(1.0)
}
