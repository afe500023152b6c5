//! Probes find out which stores answer, by which route, and what is wrong with them.
//!
//! Raft does not tell a store enough: followers hear only from their leaders, and a store may have
//! no replica of the system region. So core 0 asks every store for its faults once a second. It
//! also asks the scheduler for the placement rules, which that store reads only while it has a
//! quorum. The results serve [monitoring](crate::core::health), and choose the routes to the other
//! stores. Safety does not depend on them.
//!
//! Cost: one connection to each other store.

mod own;
mod pulse;
mod route;

use crate::cluster::store_list::ASK_TIMEOUT;
use crate::core::Shard;
use crate::core::health::Probed;
use own::OwnFaults;
use pinion_capnp::admin::ChangeRules;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, pause, spawn};
use pinion_scheduler::Rule;
use pinion_types::StoreId;
use route::Route;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The time between two probes of a store.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// If the scheduler has not answered for so long, all stores are asked whether they are the next.
const SEEK_SCHEDULER_AFTER: Duration = Duration::from_millis(1500);
/// The scheduler counts as reachable for so long after its last answer. That is enough to elect
/// and to find the next one.
const SCHEDULER_SILENCE_MAX: Duration = Duration::from_secs(4);
/// How often new stores are looked for, and changed results are given to the cores.
const PUBLISH_EVERY: Duration = Duration::from_millis(250);

/// Does nothing: every store that accepts connections probes its cluster.
pub fn start(_: &Shard) {}

/// Probes the cluster until the store stops. Runs on core 0.
pub(crate) async fn run(shard: Shard) {
    let probes = Rc::new(Probes {
        own: OwnFaults::watch(&shard),
        shard,
        routes: RefCell::default(),
        scheduler: Cell::new(None),
        rules: RefCell::default(),
    });
    spawn(probes.clone().keep_asking(probes.shard.store()));
    loop {
        for store in probes.shard.0.links.stores() {
            if probes.is_probed(store) && !probes.routes.borrow().contains_key(&store) {
                let route = Rc::new(Route::new(store));
                probes.routes.borrow_mut().insert(store, route.clone());
                spawn(route.keep_probing(probes.clone()));
                spawn(probes.clone().keep_asking(store));
            }
        }
        probes.publish();
        pause(PUBLISH_EVERY).await;
    }
}

struct Probes {
    shard: Shard,
    own: Rc<OwnFaults>,
    /// The other stores that a task probes.
    routes: RefCell<BTreeMap<StoreId, Rc<Route>>>,
    /// The store that has last answered as the scheduler, and when.
    scheduler: Cell<Option<(StoreId, Instant)>>,
    rules: RefCell<Vec<Rule>>,
}

impl Probes {
    fn is_probed(&self, store: StoreId) -> bool {
        let links = &self.shard.0.links;
        let is_gone = links.has_left(store) || links.is_removed(store);
        !self.shard.0.shutdown.is_ending() && (store == self.shard.store() || !is_gone)
    }

    /// Asks a store whether it is the scheduler. A probe of a route that is down would delay that.
    async fn keep_asking(self: Rc<Self>, store: StoreId) {
        while self.is_probed(store) {
            let route = self.routes.borrow().get(&store).cloned();
            self.probe_scheduler(store, route.as_deref()).await;
            pause(PROBE_EVERY).await;
        }
    }

    /// Asks a store for the rules, unless another store is known to be the scheduler.
    async fn probe_scheduler(&self, store: StoreId, route: Option<&Route>) {
        let known = self.scheduler_within(SEEK_SCHEDULER_AFTER);
        if known.is_some_and(|known| known != store) {
            return;
        }
        let rules = match route.and_then(Route::client) {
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
        let mut probed = Probed {
            scheduler: self.scheduler_within(SCHEDULER_SILENCE_MAX),
            replicas: self.shard.0.limits.replicas,
            rules: self.rules.borrow().clone(),
            ..Probed::default()
        };
        let (routes, mut own) = (self.routes.borrow(), self.own.faults());
        for (store, route) in routes.iter() {
            own.extend(route.fault(&self.shard));
            probed.versions.extend(route.info().map(|info| (*store, info.version)));
            probed.round_trips.extend(route.round_trip().map(|time| (*store, time)));
            if route.is_down() {
                probed.judgement.absent.insert(*store);
            } else {
                probed.replicas =
                    probed.replicas.max(route.info().map_or(0, |it| it.replicas.into()));
                probed.judgement.reports.insert(*store, route.report());
            }
        }
        probed.judgement.reports.insert(self.shard.store(), own);
        if *self.shard.0.metrics.probed.borrow() != probed {
            let learn = move |shard: &Shard| probed.clone().install(shard);
            learn(&self.shard);
            self.shard.tell_others(learn);
        }
    }
}
