//! Probes find out which stores answer, by which route, and what is wrong with them.
//!
//! Raft does not tell a store enough: followers hear only from their leaders, and a store may have
//! no replica of the system region. So core 0 asks every store for its faults once a second. It
//! also asks the scheduler for the placement rules, which that store reads only while it has a
//! quorum. The results serve [monitoring](crate::monitor::health), and choose the routes to the
//! other stores. Safety does not depend on them. The answers also carry the stores'
//! [clocks](super::clocks).
//!
//! Cost: one connection to each other store.

mod route;

use super::{ASK_TIMEOUT, Probed, Transport};
use pinion_capnp::admin::ChangeRules;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, pause};
use pinion_scheduler::Rule;
use pinion_types::StoreId;
use pinion_types::health::Fault;
use pinion_types::small_map::SmallMap;
use route::RouteProber;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The time between two probes of a store.
pub(crate) const PROBE_EVERY: Duration = Duration::from_secs(1);
/// If the scheduler has not answered for so long, all stores are asked whether they are the next.
const SEEK_SCHEDULER_AFTER: Duration = Duration::from_millis(1500);
/// The scheduler counts as reachable for so long after its last answer. That is enough to elect
/// and to find the next one.
const SCHEDULER_SILENCE_MAX: Duration = Duration::from_secs(4);
/// How often new stores are looked for, and changed results are given to the cores.
const PUBLISH_EVERY: Duration = Duration::from_millis(250);

impl Transport {
    /// Probes the cluster, from core 0. The arguments are this store's own answers to the probes:
    /// its setting `replicas`, its faults, and the placement rules if it is the scheduler.
    pub(crate) async fn run_probes(
        &self,
        replicas: usize,
        own_faults: impl Fn() -> Vec<Fault> + 'static,
        own_rules: impl AsyncFn() -> Option<Vec<Rule>> + 'static,
    ) {
        let (routes, scheduler, rules) = Default::default();
        let own_faults = Box::new(own_faults);
        let begun = now();
        let probes = Rc::new(Probes { begun, replicas, own_faults, routes, scheduler, rules });
        let ask = async move |_: &Probes| timeout(ASK_TIMEOUT, own_rules()).await?;
        probes.clone().seek_scheduler(self, self.store, ask);
        loop {
            for store in self.stores.others() {
                if self.is_probed(store) && !probes.routes.borrow().contains_key(&store) {
                    let (route, all) = (Rc::new(RouteProber::new(store)), probes.clone());
                    probes.routes.borrow_mut().insert(store, route.clone());
                    self.spawn(async move |transport| route.keep_probing(transport, &all).await);
                    probes.clone().seek_scheduler(self, store, async move |probes| {
                        let client = probes.routes.borrow().get(&store)?.client()?;
                        client.ask(&ChangeRules::None).await.ok()
                    });
                }
            }
            self.update_time();
            probes.publish(self);
            pause(PUBLISH_EVERY).await;
        }
    }

    /// Ends the probes of each store. The routes stay, for the calls that are in progress.
    pub(crate) fn stop_probes(&self) {
        self.is_stopping.set(true);
    }

    fn is_probed(&self, store: StoreId) -> bool {
        let is_gone = self.stores.has_left(store) || self.stores.is_removed(store);
        !self.is_stopping.get() && (store == self.store || !is_gone)
    }
}

struct Probes {
    begun: Instant,
    replicas: usize,
    own_faults: Box<dyn Fn() -> Vec<Fault>>,
    /// The other stores that a task probes.
    routes: RefCell<SmallMap<StoreId, Rc<RouteProber>>>,
    /// The store that has last answered as the scheduler, and when.
    scheduler: Cell<Option<(StoreId, Instant)>>,
    rules: RefCell<Vec<Rule>>,
}

impl Probes {
    /// Keeps asking a store for the rules, unless another store is known to be the scheduler. This
    /// has its own task, because a probe of a route that is down would delay it.
    fn seek_scheduler(
        self: Rc<Self>,
        transport: &Transport,
        store: StoreId,
        ask: impl AsyncFn(&Self) -> Option<Vec<Rule>> + 'static,
    ) {
        transport.spawn(async move |transport| {
            while transport.is_probed(store) {
                let known = self.scheduler_within(SEEK_SCHEDULER_AFTER);
                if known.is_none_or(|known| known == store)
                    && let Some(rules) = ask(&self).await
                {
                    self.rules.replace(rules);
                    self.scheduler.set(Some((store, now())));
                    if known.is_none() {
                        self.publish(transport);
                    }
                }
                pause(PROBE_EVERY).await;
            }
        });
    }

    fn scheduler_within(&self, silence_max: Duration) -> Option<StoreId> {
        let (store, heard) = self.scheduler.get()?;
        (heard.elapsed() < silence_max).then_some(store)
    }

    /// Gives the results to all cores, if they have changed.
    fn publish(&self, transport: &Transport) {
        let scheduler = self.scheduler_within(SCHEDULER_SILENCE_MAX);
        let has_sought = self.begun.elapsed() >= SCHEDULER_SILENCE_MAX;
        let mut probed = Probed {
            scheduler,
            has_lost_scheduler: scheduler.is_none() && has_sought,
            replicas: self.replicas,
            rules: self.rules.borrow().clone(),
            ..Probed::default()
        };
        let (routes, mut own) = (self.routes.borrow(), (self.own_faults)());
        own.extend(transport.clock_fault());
        for (store, route) in routes.iter() {
            own.extend(route.fault(transport));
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
        probed.judgement.reports.insert(transport.store, own);
        if *transport.reachability.probed() != probed {
            transport.on_all_cores(move |it| it.reachability.set_probed(it.store, probed.clone()));
        }
    }
}
