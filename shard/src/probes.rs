//! Probes that find out which stores answer, and whether the system region has a quorum.
//!
//! Raft does not tell a store enough: followers hear only from their leaders, and a store may have
//! no replica of the system region. So core 0 asks every store for its identity once a second, as
//! `pinion cluster status` does. It also asks the scheduler for the placement rules, which that
//! store reads only while it has a quorum. The results serve [monitoring](crate::core::health)
//! alone; no decision of the cluster depends on them.
//!
//! Cost: one connection to each other store.

use crate::cluster::store_list::{ASK_TIMEOUT, connect};
use crate::core::Shard;
use crate::core::health::Probed;
use pinion_capnp::Client;
use pinion_capnp::admin::{ChangeRules, Info};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, pause, spawn};
use pinion_scheduler::Rule;
use pinion_types::StoreId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The time between two probes of a store.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// A store is down if a probe fails and its last answer is at least so old.
const DOWN_AFTER: Duration = Duration::from_secs(2);
/// If the scheduler has not answered for so long, all stores are asked whether they are the next.
const SEEK_SCHEDULER_AFTER: Duration = Duration::from_millis(1500);
/// The scheduler counts as reachable for so long after its last answer. That is enough to elect
/// and to find the next one.
const SCHEDULER_SILENCE_MAX: Duration = Duration::from_secs(4);
/// How often new stores are looked for, and changed results are given to the cores.
const PUBLISH_EVERY: Duration = Duration::from_millis(250);

/// Probes the cluster until the store stops. Call it once, on core 0.
pub fn start(shard: &Shard) {
    let probes = Probes {
        shard: shard.clone(),
        stores: RefCell::default(),
        scheduler: Cell::new(None),
        rules: RefCell::default(),
    };
    spawn(Rc::new(probes).run());
}

struct Probes {
    shard: Shard,
    /// The stores that a task probes, this one included.
    stores: RefCell<BTreeMap<StoreId, Status>>,
    /// The store that has last answered as the scheduler, and when.
    scheduler: Cell<Option<(StoreId, Instant)>>,
    rules: RefCell<Vec<Rule>>,
}

#[derive(Clone, Copy)]
enum Status {
    Unknown,
    Up { replicas: usize },
    Down,
}

impl Probes {
    async fn run(self: Rc<Self>) {
        while !self.shard.0.shutdown.is_ending() {
            for store in self.shard.0.links.stores().into_iter().chain([self.shard.store()]) {
                if self.is_probed(store) && !self.stores.borrow().contains_key(&store) {
                    self.stores.borrow_mut().insert(store, Status::Unknown);
                    spawn(self.clone().keep_probing(store));
                }
            }
            self.publish();
            pause(PUBLISH_EVERY).await;
        }
    }

    fn is_probed(&self, store: StoreId) -> bool {
        let links = &self.shard.0.links;
        store == self.shard.store() || !(links.has_left(store) || links.is_removed(store))
    }

    async fn keep_probing(self: Rc<Self>, store: StoreId) {
        let (mut client, mut heard) = (None, now());
        while !self.shard.0.shutdown.is_ending() && self.is_probed(store) {
            if let Some(replicas) = self.probe(store, &mut client).await {
                heard = now();
                self.stores.borrow_mut().insert(store, Status::Up { replicas });
            } else if heard.elapsed() >= DOWN_AFTER {
                self.stores.borrow_mut().insert(store, Status::Down);
            }
            self.probe_scheduler(store, client.as_ref()).await;
            pause(PROBE_EVERY).await;
        }
        self.stores.borrow_mut().remove(&store);
    }

    /// Returns the setting `replicas` of a store that answers, and then keeps the connection.
    async fn probe(&self, store: StoreId, kept: &mut Option<Client>) -> Option<usize> {
        if store == self.shard.store() {
            return Some(self.shard.0.limits.replicas);
        }
        let client = match kept.take() {
            Some(client) => client,
            None => {
                let address = self.shard.0.links.address_of(store)?;
                connect(address, &self.shard.0.security.credentials()).await.ok()?
            }
        };
        let info = client.ask(&Info).await.ok()?;
        // Another store may listen at the address by now.
        ((info.cluster, info.store) == (self.shard.cluster(), store)).then(|| {
            *kept = Some(client);
            usize::from(info.replicas)
        })
    }

    /// Asks a store for the rules, unless another store is known to be the scheduler.
    async fn probe_scheduler(&self, store: StoreId, client: Option<&Client>) {
        let known = self.scheduler_within(SEEK_SCHEDULER_AFTER);
        if known.is_some_and(|known| known != store) {
            return;
        }
        let rules = match client {
            Some(client) => client.ask(&ChangeRules::None).await.ok(),
            None if store == self.shard.store() => {
                let asked = self.shard.change_rules(ChangeRules::None);
                timeout(ASK_TIMEOUT, asked).await.and_then(Result::ok)
            }
            None => None,
        };
        if let Some(rules) = rules {
            *self.rules.borrow_mut() = rules;
            self.scheduler.set(Some((store, now())));
            if known.is_none() {
                self.publish();
            }
        }
    }

    fn scheduler_within(&self, silence_max: Duration) -> Option<StoreId> {
        let (store, heard) = self.scheduler.get()?;
        (heard.elapsed() < silence_max).then_some(store)
    }

    /// Gives the results to all cores, if they have changed.
    fn publish(&self) {
        let (mut down, mut replicas) = (BTreeSet::new(), 0);
        for (store, status) in self.stores.borrow().iter() {
            match status {
                Status::Unknown => {}
                Status::Up { replicas: wanted } => replicas = replicas.max(*wanted),
                Status::Down => drop(down.insert(*store)),
            }
        }
        let rules = self.rules.borrow().clone();
        let scheduler = self.scheduler_within(SCHEDULER_SILENCE_MAX);
        let probed = Probed { down, scheduler, replicas, rules };
        if *self.shard.0.metrics.probed.borrow() != probed {
            *self.shard.0.metrics.probed.borrow_mut() = probed.clone();
            self.shard.tell_others(move |shard| *shard.0.metrics.probed.borrow_mut() = probed);
        }
    }
}
