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
//! `forwarding` admits and counts the forwarded calls. `pacer` admits new transactions.
//!
//! A store that has never had another store in its cluster forwards no raw call. The gateway
//! reaches its own store through a connection too, or rights, bounds and the sharing of calls would
//! exist twice.

mod batches;
mod budget;
mod client;
mod follower_terms;
mod forwarding;
mod origin;
mod pacer;
mod raw;
mod read;
mod refusal;
mod server_txn;
mod txn_kv;
mod watch;

pub(crate) use txn_kv::ForwardedCommand;

use crate::cluster::ClusterState;
use crate::core::Core;
use crate::frontend::calls::Calls;
use budget::CoreBudget;
use client::LazyClient;
use forwarding::Forwarding;
use futures_util::future::LocalBoxFuture;
use pacer::Pacer;
use pinion_capnp::Limits;
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::txn::{Admit, Granted};
use pinion_capnp::watch::Next;
use pinion_capnp_server::CallContext;
use pinion_capnp_server::server_txn::Host;
use pinion_runtime::DeadlineTimer;
use read::Leaders;
use std::cell::{Cell, OnceCell};
use std::rc::Rc;

/// A handle to one core's way to the leaders of all regions.
#[derive(Clone)]
pub(crate) struct Gateway(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    cluster: ClusterState,
    calls: Calls,
    client: Rc<LazyClient>,
    /// It has other connections and other batches.
    low_priority_client: Rc<LazyClient>,
    leaders: Leaders,
    /// It is made for the first read, when the core has accepted connections.
    budget: OnceCell<CoreBudget>,
    /// Decides when transactions and atomic writes begin on this core.
    pacer: Rc<Pacer>,
    reservations: server_txn::Reservations,
    /// Bytes of the budget in which server-side transactions track their reads.
    tracked_read_bytes: Cell<usize>,
    timer: DeadlineTimer,
    /// It is set when the gateway starts.
    message_bytes_max: OnceCell<usize>,
    forwarding: Forwarding,
    watch_reads: Rc<watch::SharedReads>,
}

deref_to_inner!(Gateway);

impl Gateway {
    pub(super) fn new(core: &Core, cluster: &ClusterState, calls: &Calls) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            cluster: cluster.clone(),
            calls: calls.clone(),
            client: Rc::default(),
            low_priority_client: Rc::new(LazyClient::of_low_priority()),
            leaders: Leaders::default(),
            budget: OnceCell::new(),
            pacer: Pacer::new(core, calls),
            reservations: server_txn::Reservations::default(),
            tracked_read_bytes: Cell::new(0),
            timer: DeadlineTimer::default(),
            message_bytes_max: OnceCell::new(),
            forwarding: Forwarding::new(core.limits().admission),
            watch_reads: Rc::default(),
        }))
    }

    /// Lets the core forward calls. Until then it answers them with `notLeader`. `limits` are those
    /// of the core's connections.
    pub(crate) fn start(&self, limits: &Limits) {
        self.message_bytes_max.get_or_init(|| limits.message_bytes_max);
    }

    /// Whether the gateway takes calls. It must get none before.
    #[inline]
    pub(super) fn is_started(&self) -> bool {
        self.message_bytes_max.get().is_some()
    }

    /// Whether it takes raw calls: it has started, and the cluster has had another store.
    #[inline]
    pub(super) fn forwards_raw(&self) -> bool {
        self.is_started() && !self.core.transport().stores().is_alone()
    }

    pub(crate) fn forwarding(&self) -> &Forwarding {
        &self.forwarding
    }

    /// The largest message that the other stores are expected to take, in bytes.
    fn message_bytes_max(&self) -> usize {
        *self.message_bytes_max.get().expect("the gateway has started")
    }

    /// The client for the calls of the connection that has this context.
    #[inline]
    fn client_of(&self, call_context: &CallContext) -> &Rc<LazyClient> {
        self.client_with_priority(call_context.presence().forwards_as_low())
    }

    #[inline]
    fn client_with_priority(&self, is_low: bool) -> &Rc<LazyClient> {
        if is_low { &self.low_priority_client } else { &self.client }
    }

    fn core_budget(&self) -> &CoreBudget {
        self.budget.get_or_init(|| CoreBudget::new(forwarding::connections_bytes_max(self)))
    }

    /// Bytes of the budget that large answers have taken.
    pub(crate) fn answer_bytes(&self) -> usize {
        self.budget.get().map_or(0, CoreBudget::taken_bytes)
    }

    /// Runs the server-side transactions of the connection that has this context.
    pub(super) fn txn_session(&self, call_context: CallContext) -> Rc<dyn Host> {
        Rc::new(server_txn::TxnSession::new(self.clone(), call_context))
    }

    /// Waits until this core has time for transactions that a client runs.
    pub(super) async fn admit(&self, call: Admit) -> Granted {
        let places =
            self.pacer.ask((call.count.into(), call.timeout), call.wait, &self.timer).await;
        Granted(u32::try_from(places).unwrap_or(call.count))
    }

    /// Reads the next changes of a watch, for the connection that has this context.
    pub(super) fn watch(
        &self,
        next: Next,
        call_context: CallContext,
    ) -> LocalBoxFuture<'_, AnswerOf<Next>> {
        Box::pin(watch::next(self, self.client_of(&call_context), next, call_context))
    }
}
