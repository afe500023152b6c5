//! Serves callers who do not know where regions are.
//!
//! A core answers a call without a context itself if it leads the call's region. It gives the
//! others to its gateway, which is an ordinary client of the cluster. So forwarded calls find
//! leaders, are divided by region and share calls as those of `pinion-client` do. The gateway also
//! runs the transactions of the interface `Txn` with that client.
//!
//! Invariants:
//! - A forwarded call has a context, so no store forwards it again.
//! - A write whose outcome is unknown is answered with `undetermined`, and is not sent again.
//! - While the store is cut off, a call that lacks a leader is refused, and does not wait.
//! - No write or commit begins after the caller's deadline.
//! - An answer has its memory reserved before it is read from the leader's socket, and a call that
//!   waits for a leader holds none (`budget`, `read`).
//! - A small message does not travel behind large ones (`origin`).
//! - The calls of a connection of low priority go through a second client, whose connections have
//!   a low priority too.
//!
//! A store that has never had another store in its cluster forwards no raw call. The gateway
//! reaches its own store through a connection too, or rights, bounds and the sharing of calls would
//! exist twice. It is no crate of its own, because it and the services call each other.

mod batches;
mod budget;
mod client;
mod follower_terms;
pub(crate) mod forwarding;
mod origin;
mod raw;
mod read;
mod refusal;
mod server_txn;
mod txn_kv;
mod watch;

pub(crate) use txn_kv::ForwardedCommand;

use crate::core::Core;
use crate::frontend::Frontend;
use budget::CoreBudget;
use client::LazyClient;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::Limits;
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::overload::Window;
use pinion_capnp::watch::Next;
use pinion_capnp_server::AnswerBudget;
use pinion_capnp_server::server_txn::Host;
use pinion_runtime::DeadlineTimer;
use pinion_types::RegionId;
use read::Leaders;
use std::cell::{Cell, OnceCell};
use std::rc::Rc;

/// One core's way to the leaders of all regions. The core owns it, so it must not keep the core
/// beyond a call.
#[derive(Clone)]
pub(crate) struct Gateway {
    client: Rc<LazyClient>,
    leaders: Rc<Leaders>,
    /// It is made for the first read, when the core has accepted connections.
    budget: Rc<OnceCell<CoreBudget>>,
    /// Decides when server-side transactions begin.
    begin_window: Rc<Window>,
    reservations: Rc<server_txn::Reservations>,
    /// Bytes of the budget in which server-side transactions track their reads.
    tracked_read_bytes: Rc<Cell<usize>>,
    timer: DeadlineTimer,
    /// The largest message that the other stores are expected to take, in bytes.
    message_bytes_max: usize,
    /// The same with another client and other batches, for calls of low priority.
    low: Option<Rc<Self>>,
}

impl Gateway {
    /// `limits` are those of the core's connections.
    pub(crate) fn new(limits: &Limits) -> Self {
        let gateway = Self {
            client: Rc::default(),
            leaders: Rc::default(),
            budget: Rc::default(),
            begin_window: Rc::default(),
            reservations: Rc::default(),
            tracked_read_bytes: Rc::default(),
            timer: DeadlineTimer::default(),
            message_bytes_max: limits.message_bytes_max,
            low: None,
        };
        let client = Rc::new(LazyClient::of_low_priority());
        let low = Some(Rc::new(Self { client, ..gateway.clone() }));
        Self { low, ..gateway }
    }

    /// The gateway for the calls of the connection that has this budget.
    #[inline]
    fn of(&self, budget: &AnswerBudget) -> &Self {
        self.with_priority(budget.presence().forwards_as_low())
    }

    #[inline]
    fn with_priority(&self, is_low: bool) -> &Self {
        self.low.as_deref().filter(|_| is_low).unwrap_or(self)
    }

    /// The region of a stored key, for the log. It is 0 if neither the client nor the store knows.
    fn region_of(&self, core: &Core, stored_key: &[u8]) -> RegionId {
        let known = self.client.known_region(core, stored_key).map(|(_, context)| context.region);
        known.or_else(|| Some(core.router().find(stored_key)?.region.id)).unwrap_or_default()
    }

    fn core_budget(&self, frontend: &Frontend) -> &CoreBudget {
        self.budget.get_or_init(|| CoreBudget::new(forwarding::connections_bytes_max(frontend)))
    }

    /// Bytes of the budget that large answers have taken.
    pub(crate) fn answer_bytes(&self) -> usize {
        self.budget.get().map_or(0, CoreBudget::taken_bytes)
    }

    /// Runs the server-side transactions of the connection that has this budget.
    pub(crate) fn txn_session(&self, frontend: Frontend, budget: AnswerBudget) -> Rc<dyn Host> {
        Rc::new(server_txn::TxnSession::new(self.clone(), frontend, budget))
    }

    /// Reads the next changes of a watch, for the connection that has this budget.
    pub(crate) fn watch(
        &self,
        frontend: Frontend,
        next: Next,
        budget: AnswerBudget,
    ) -> LocalBoxFuture<'_, AnswerOf<Next>> {
        Box::pin(watch::next(self.of(&budget), frontend, next, budget))
    }
}
