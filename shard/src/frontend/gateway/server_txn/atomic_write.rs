//! `Txn.atomicWrite` is a transaction with conditions on its prewrites. The gateway can send those
//! again after a leader has died, which it cannot do with `TxnKv.atomicWrite`.

use super::caller::TxnCaller;
use super::{Responder, SessionState, first_key, memory};
use crate::frontend::gateway::client::TIMEOUT;
use crate::frontend::gateway::forwarding::{self, ForwardPermit, WaitsFor};
use crate::frontend::gateway::origin::commit_class;
use crate::frontend::gateway::refusal;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::overload::Ticket;
use pinion_capnp::txn::LeasedEdit;
use pinion_capnp::txn::server_txn::{Reply, ServerTxnResult};
use pinion_runtime::{Instant, now, spawn};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// An atomic write that the core has not refused at its arrival.
struct AtomicWrite {
    caller: Rc<TxnCaller>,
    edits: Vec<LeasedEdit>,
    /// The user for whom it names leases.
    user: String,
    deadline: Instant,
}

impl SessionState {
    /// Starts an atomic write. `timeout` is the one that its caller has set.
    pub(super) fn write(
        self: Rc<Self>,
        (edits, user): (Vec<LeasedEdit>, String),
        mut responder: Responder,
        (timeout, deadline): (Option<Duration>, Instant),
    ) {
        let caller = TxnCaller::new(self, false);
        let ticket = match caller.begin_permit.arrive(&caller.session, timeout, deadline) {
            Ok(ticket) => ticket,
            Err(refusal) => return caller.answer_write(responder, Err(refusal.into())),
        };
        caller.begin_permit.count_calls(&caller.session);
        let write = AtomicWrite { caller, edits, user, deadline };
        drop(spawn(async move {
            let answer = write.run(ticket, &mut responder).await;
            write.caller.answer_write(responder, answer);
        }));
    }
}

impl TxnCaller {
    fn answer_write(&self, responder: Responder, answer: ServerTxnResult) {
        self.count_answer(&answer);
        responder.send(answer.map_err(refusal::of_commit));
    }
}

impl AtomicWrite {
    async fn run(&self, ticket: Option<Ticket<u64>>, responder: &mut Responder) -> ServerTxnResult {
        let Self { caller, edits, user, deadline } = self;
        let session: &SessionState = &caller.session;
        let bytes = edits.iter().map(memory::of_edit).sum();
        session.memory.check_size(bytes)?;
        if let Some(ticket) = ticket {
            let waiting = pin!(async { Ok(caller.begin_permit.wait(session, ticket).await?) });
            session.while_wanted(responder, *deadline, waiting).await?;
        }
        let client = session.gateway.client_of(&session.call_context);
        let leader = first_key(edits).and_then(|key| client.known_leader(key));
        let _permit = ForwardPermit::new(&session.gateway, bytes, WaitsFor::Leader(leader))?;
        forwarding::count(&session.gateway);
        let cluster = session.cluster(*deadline).await?;
        let scope = Scope::new(commit_class(Some(&session.call_context), bytes));
        let left = deadline.since(now());
        let writing = pin!(cluster.edit_for((Some(caller.clone()), user), edits, left, TIMEOUT));
        scope.run(writing).await.map(Reply::Committed).map_err(refusal::of_server_txn)
    }
}
