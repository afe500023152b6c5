//! The probes of one other store, and the choice of the route to it.
//!
//! The direct route is probed all the time. While it is down, connections go through a
//! [tunnel](crate::transport::tunnels), if a third store answers and reaches the target.

use super::{PROBE_EVERY, Probes};
use crate::transport::tunnels::Tunnel;
use crate::transport::{ASK_TIMEOUT, Dialer, Transport};
use futures_util::future::{Either, select};
use pinion_capnp::admin::AskHealth;
use pinion_capnp::{Client, ClientError, StoreInfo};
use pinion_runtime::{Instant, now, pause};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::health::{Cause, Fault};
use pinion_types::{CoreId, StoreId};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// The direct route is down if a probe fails and its last answer is at least so old.
const DOWN_AFTER: Duration = Duration::from_secs(2);
/// Probes in a row that must succeed before a tunnel is given up. Each change of the route ends
/// connections, so each relapse doubles the number. A long run of good probes resets it.
const STEADY_PROBES_MIN: u32 = 3;
const STEADY_PROBES_MAX: u32 = 60;
const RESET_AFTER_PROBES: u32 = 300;
/// How often a slow search for a tunnel checks whether it is still needed.
const PROXY_CHECK_EVERY: Duration = Duration::from_millis(100);
/// Round trips are published in these steps, so that they rarely change.
const ROUND_TRIP_STEP: Duration = Duration::from_millis(100);
/// How long a probe's connection is used. A firewall or a certificate may let old connections live
/// and refuse new ones, which are needed after the loss of a store.
const RENEW_AFTER: Duration = Duration::from_secs(15);

pub(super) struct RouteProber {
    store: StoreId,
    /// The connections that have answered their last probes.
    direct: RefCell<Option<Probe>>,
    tunnelled: RefCell<Option<Probe>>,
    /// Why the direct route is down.
    error: RefCell<Option<ClientError>>,
    /// The store's last report, and what it has last said of itself.
    report: RefCell<Vec<Fault>>,
    info: RefCell<Option<StoreInfo>>,
    /// The times of the last probes. One may be slow because a core was busy.
    round_trip: Cell<[Duration; 3]>,
}

/// A connection for probes.
#[derive(Clone)]
struct Probe {
    client: Client,
    opened: Instant,
}

impl RouteProber {
    pub(super) fn new(store: StoreId) -> Self {
        let (direct, tunnelled, error, report, info, round_trip) = Default::default();
        Self { store, direct, tunnelled, error, report, info, round_trip }
    }

    /// Whether the store answers by no route.
    pub(super) fn is_down(&self) -> bool {
        self.error.borrow().is_some() && self.client().is_none()
    }

    pub(super) fn client(&self) -> Option<Client> {
        let of = |kept: &RefCell<Option<Probe>>| Some(kept.borrow().as_ref()?.client.clone());
        of(&self.tunnelled).or_else(|| of(&self.direct))
    }

    pub(super) fn report(&self) -> Vec<Fault> {
        self.report.borrow().clone()
    }

    pub(super) fn info(&self) -> Option<StoreInfo> {
        self.info.borrow().clone()
    }

    /// The least time of the last probes, unless it is short.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        let steps = self.round_trip.get().iter().min()?.as_millis() / ROUND_TRIP_STEP.as_millis();
        u32::try_from(steps).ok().filter(|steps| *steps > 0).map(|steps| ROUND_TRIP_STEP * steps)
    }

    /// The fault, while the direct route is down or has not been seen to work yet.
    pub(super) fn fault(&self, transport: &Transport) -> Option<Fault> {
        let Some(error) = self.error.borrow().clone() else {
            let what = format!("store {} has not reached it yet", transport.store);
            let is_new = self.info.borrow().is_none();
            return is_new.then(|| Fault::new(self.store, Cause::Unreachable, what));
        };
        let (own, at) =
            (transport.store, transport.stores.advertised(self.store).unwrap_or_default());
        let via = match transport.reachability.tunnel_to(self.store) {
            Some(tunnel) => format!(", and goes through store {}", tunnel.through),
            None => String::new(),
        };
        let what = format!("store {own} cannot reach it at {at}{via}: {error}");
        Some(Fault::new(self.store, Cause::Unreachable, what))
    }

    /// Probes the direct route and chooses the route, as long as the store belongs to the cluster.
    pub(super) async fn keep_probing(&self, transport: &Transport, probes: &Probes) {
        let (mut heard, mut tunnel_heard) = (now(), now());
        let (mut steady, mut needed) = (0_u32, STEADY_PROBES_MIN);
        while transport.is_probed(self.store) {
            // Choose the proxies first: a store that has just come back needs no tunnel.
            let (proxies, had_fault) =
                (self.proxies(transport, probes), self.fault(transport).is_some());
            match self.probe(transport, &self.direct, Dialer::direct(transport, self.store)).await {
                Ok(()) => (heard, steady) = (now(), steady.saturating_add(1)),
                Err(error) if heard.elapsed() >= DOWN_AFTER => {
                    steady = 0;
                    self.set_error(transport, Some(error));
                }
                Err(_) => steady = 0,
            }
            let has_tunnel = self.has_live_tunnel(transport);
            if steady >= if has_tunnel { needed } else { 1 } {
                self.set_error(transport, None);
                self.set_tunnel(transport, None);
                needed = match steady {
                    RESET_AFTER_PROBES.. => STEADY_PROBES_MIN,
                    _ if has_tunnel => (2 * needed).min(STEADY_PROBES_MAX),
                    _ => needed,
                };
            } else if self.error.borrow().is_some() {
                // The search may wait for a proxy that has died.
                let search = pin!(self.find_tunnel(transport, proxies));
                let direct = pin!(self.wait_until_only_direct_works(transport));
                let Either::Left((found, _)) = select(search, direct).await else { continue };
                match found {
                    Some(tunnel) => {
                        tunnel_heard = now();
                        self.set_tunnel(transport, Some(tunnel));
                    }
                    None if tunnel_heard.elapsed() >= 2 * DOWN_AFTER => {
                        self.set_tunnel(transport, None);
                    }
                    None => {}
                }
            }
            if had_fault != self.fault(transport).is_some() {
                probes.publish(transport);
            }
            pause(PROBE_EVERY).await;
        }
        // A store that stops needs its routes for the calls that are under way.
        if !transport.is_stopping.get() {
            self.set_tunnel(transport, None);
            probes.routes.borrow_mut().remove(&self.store);
        }
    }

    fn has_live_tunnel(&self, transport: &Transport) -> bool {
        let tunnel = transport.reachability.tunnel_to(self.store);
        tunnel.is_some_and(|tunnel| transport.reachability.is_live(tunnel.through))
    }

    async fn wait_until_only_direct_works(&self, transport: &Transport) {
        loop {
            pause(PROXY_CHECK_EVERY).await;
            if !self.has_live_tunnel(transport)
                && self
                    .probe(transport, &self.direct, Dialer::direct(transport, self.store))
                    .await
                    .is_ok()
            {
                return;
            }
        }
    }

    /// Probes a route. A connection that fails may only be an old one, so a new one decides.
    async fn probe(
        &self,
        transport: &Transport,
        kept: &RefCell<Option<Probe>>,
        dialer: Dialer<'_>,
    ) -> Result<(), ClientError> {
        let open = kept.borrow().clone().filter(|probe| probe.opened.elapsed() < RENEW_AFTER);
        if let Some(probe) = open {
            if self.ask(transport, probe, kept).await.is_ok() {
                return Ok(());
            }
            kept.take();
        }
        let probed = async {
            let (client, info) = dialer.client(CoreId(0)).await?;
            self.info.replace(Some(info));
            let client = client.with_timeout(ASK_TIMEOUT);
            self.ask(transport, Probe { client, opened: now() }, kept).await
        };
        probed.await.inspect_err(|_| drop(kept.take()))
    }

    /// Gets the store's report, and keeps a connection that answers.
    async fn ask(
        &self,
        transport: &Transport,
        probe: Probe,
        kept: &RefCell<Option<Probe>>,
    ) -> Result<(), ClientError> {
        let asked = now();
        let report = probe.client.ask(&AskHealth::default()).await?;
        transport.hear_clock(self.store, &report, Duration::from_nanos(asked.as_nanos()));
        self.report.replace(report.faults);
        self.round_trip.update(|[_, second, third]| [second, third, asked.elapsed()]);
        kept.replace(Some(probe));
        Ok(())
    }

    /// The stores that report that they reach this one, beginning with the current proxy. The order
    /// differs between pairs of stores, which spreads the load.
    fn proxies(&self, transport: &Transport, probes: &Probes) -> Vec<Rc<Self>> {
        let routes = probes.routes.borrow();
        let others = routes.values().filter(|other| other.store != self.store);
        let mut proxies: Vec<_> =
            others.filter(|other| other.leads_to(self.store)).cloned().collect();
        let pair = usize::try_from(transport.store.0 ^ self.store.0).unwrap_or(0);
        let first = pair.checked_rem(proxies.len()).unwrap_or(0);
        proxies.rotate_left(first);
        let present = transport.reachability.tunnel_to(self.store).map(|tunnel| tunnel.through);
        proxies.cold_sort_by_key(|proxy| Some(proxy.store) != present);
        proxies
    }

    /// Whether this store answers directly, and could pass on a tunnel to `target`.
    fn leads_to(&self, target: StoreId) -> bool {
        let objects = |fault: &Fault| match fault.cause {
            Cause::Unreachable => fault.store == target,
            Cause::Stopping | Cause::Core => true,
            _ => false,
        };
        self.direct.borrow().is_some() && !self.report.borrow().iter().any(objects)
    }

    /// A tunnel through which the store answers. The ticket of the present one is renewed.
    async fn find_tunnel(&self, transport: &Transport, proxies: Vec<Rc<Self>>) -> Option<Tunnel> {
        for proxy in proxies {
            let Some(Probe { client, .. }) = proxy.direct.borrow().clone() else { continue };
            let Ok(answer) = client.ask(&AskHealth { wants_ticket: true }).await else { continue };
            proxy.report.replace(answer.faults);
            let Some(ticket) = answer.ticket.filter(|_| proxy.leads_to(self.store)) else {
                continue;
            };
            let tunnel = Tunnel { through: proxy.store, ticket };
            if transport.reachability.tunnel_to(self.store) != Some(tunnel) {
                self.tunnelled.take();
            }
            if self
                .probe(transport, &self.tunnelled, Dialer::through(transport, self.store, tunnel))
                .await
                .is_ok()
            {
                return Some(tunnel);
            }
        }
        None
    }

    /// Logs each new kind of error once.
    fn set_error(&self, transport: &Transport, error: Option<ClientError>) {
        let (store, kind) = (self.store, |it: &ClientError| std::mem::discriminant(it));
        let before = self.error.replace(error.clone());
        match error {
            _ if before.as_ref().map(kind) == error.as_ref().map(kind) => {}
            Some(error) => {
                let at = transport.stores.advertised(store).unwrap_or_default();
                log::warn!("cannot connect to store {store} at {at}: {error}");
            }
            None => log::info!("store {store} is reached directly again"),
        }
    }

    fn set_tunnel(&self, transport: &Transport, tunnel: Option<Tunnel>) {
        let store = self.store;
        if transport.reachability.tunnel_to(store) == tunnel {
            return;
        }
        match tunnel {
            Some(it) => log::info!("connections to store {store} go through store {}", it.through),
            None => drop(self.tunnelled.take()),
        }
        transport.on_all_cores(move |it| {
            it.reachability.set_tunnel(store, tunnel);
            it.links.reconnect(store);
        });
    }
}
