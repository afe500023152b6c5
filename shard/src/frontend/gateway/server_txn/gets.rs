//! Gets of a few keys as parts of batches, and the budget for their answers.

use super::{Responder, SessionState, memory};
use crate::frontend::gateway::budget::{FREE_BYTES_MAX, KeptReservation};
use crate::frontend::gateway::forwarding::{self, ForwardPermit, WaitsFor};
use crate::frontend::gateway::origin::{Origin, ReadKind, SMALL_BYTES_MAX, read_class};
use pinion_capnp::client::scope::Scope;
use pinion_capnp::txn::Found;
use pinion_capnp::txn::server_txn::Reply;
use pinion_client::{Cluster, Read, Timestamp};
use std::rc::Rc;

impl SessionState {
    /// Whether the connection's last answer for so many keys would have fitted a batch.
    pub(super) fn expects_small_answer(&self, keys: usize) -> bool {
        Origin::of(&self.call_context).last_answer_bytes(ReadKind::of_keys(keys)) <= SMALL_BYTES_MAX
    }

    /// Answers a read from batches. `end` gets what is left to do, if anything.
    pub(super) fn read_in_batch(
        self: &Rc<Self>,
        cluster: &Cluster,
        read: Read,
        responder: Responder,
        end: impl FnOnce(Option<(Read, Responder)>) + 'static,
    ) {
        let bytes: usize = read.keys().map(memory::of_key).sum();
        let leader = read.keys().next().and_then(|key| cluster.known_leader(key.stored()));
        let waits_for = WaitsFor::Leader(leader.map(|(store, _)| store));
        let Ok(permit) = ForwardPermit::new(&self.gateway, bytes, waits_for) else {
            return end(Some((read, responder)));
        };
        let session = self.clone();
        let answer = move |mut read: Read, _| {
            drop(permit);
            let count = read.keys().len();
            let answered =
                session.answer_found(read.take_found_in(0..count), read.read_ts(), responder);
            end(answered.err().map(|responder| (read, responder)));
        };
        Scope::new(read_class(&self.call_context, bytes))
            .enter(|| cluster.read_in_batches(read, answer));
    }

    /// Answers a read that has found all versions, if there is budget for them now.
    pub(super) fn answer_found(
        &self,
        found: Option<Vec<Found>>,
        read_ts: Timestamp,
        responder: Responder,
    ) -> Result<(), Responder> {
        let Some(found) = found else { return Err(responder) };
        let kind = ReadKind::of_keys(found.len());
        let reply = Reply::Found(found, read_ts);
        let bytes = reply.size_bytes();
        let origin = Origin::of(&self.call_context);
        origin.note_answer(kind, bytes);
        let mut kept: Option<KeptReservation> = None;
        if bytes > FREE_BYTES_MAX {
            let core = self.gateway.core_budget();
            let mut reservation = core.reserve(&origin.budget, &self.call_context);
            if !reservation.try_grow(bytes) {
                return Err(responder);
            }
            kept = Some(reservation.keep(bytes, origin.budget.clone(), &self.call_context));
        }
        forwarding::count(&self.gateway);
        responder.send_with(reply, kept, &self.call_context);
        Ok(())
    }
}
