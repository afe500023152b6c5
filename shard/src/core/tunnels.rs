//! Tunnels: connections between two stores through a third one (decision 0054).
//!
//! A tunnel is a connection to the third store that begins with a
//! [`Preamble`](pinion_capnp::tunnel::Preamble). That store connects to the target, and copies
//! the bytes both ways. TLS and rights stay between the two ends.

use pinion_runtime::{Instant, now, random_u64};
use pinion_types::StoreId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How long a ticket is good after it was last asked for. Its users ask every few seconds.
const TICKET_LASTS: Duration = Duration::from_secs(15);

/// The route to a store that this one cannot reach directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tunnel {
    pub(crate) through: StoreId,
    pub(crate) ticket: u128,
}

/// A core's copy of the store's routes, and of the ticket that it has given out.
#[derive(Default)]
pub(crate) struct Tunnels {
    routes: RefCell<BTreeMap<StoreId, Tunnel>>,
    /// Counts the changes of routes, for the core's clients.
    pub(crate) changes: Rc<Cell<u64>>,
    /// The ticket, and when it expires.
    ticket: Cell<Option<(u128, Instant)>>,
    /// Set by tests: the store uses no tunnel, like one of an earlier release.
    pub(crate) are_unused: Cell<bool>,
}

impl Tunnels {
    /// The tunnel to a store. `None` if connections go there directly.
    pub(crate) fn to(&self, store: StoreId) -> Option<Tunnel> {
        self.routes.borrow().get(&store).copied()
    }

    /// Sets the route of new connections to a store.
    pub(crate) fn set(&self, store: StoreId, tunnel: Option<Tunnel>) {
        let mut routes = self.routes.borrow_mut();
        routes.remove(&store);
        routes.extend(tunnel.map(|tunnel| (store, tunnel)));
        self.changes.update(|changes| changes + 1);
    }

    /// The ticket with which other stores may open tunnels through this one now.
    pub(crate) fn ticket(&self) -> Option<u128> {
        self.ticket.get().filter(|(_, expires)| now() < *expires).map(|(ticket, _)| ticket)
    }

    /// The present ticket, or a new one.
    pub(crate) fn next_ticket(&self) -> u128 {
        self.ticket().unwrap_or_else(|| u128::from(random_u64()) << 64 | u128::from(random_u64()))
    }

    /// Takes tunnels with this ticket for a while.
    pub(crate) fn admit(&self, ticket: u128) {
        self.ticket.set(Some((ticket, now() + TICKET_LASTS)));
    }
}
