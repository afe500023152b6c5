//! Lists and closes the connections of a pool for an operator.
//!
//! Each core filters, sorts and cuts its own list, because the live view asks every second. The
//! numbers of ids begin at the wall clock's microseconds, so that a script closes no stranger after
//! a restart. Connections of stores come after those of clients: one of them carries the calls of
//! many clients, and would always be first.

use super::{CallContext, CallerId, CloseReason, Member, Pool};
use pinion_capnp::admin::{ClientInfo, ClientList, ListClients};
use pinion_runtime::{Instant, now};
use pinion_types::CoreId;

impl Pool {
    /// The connections that match, if this is the pool of `core`. With `closes`, they all end,
    /// except for the one with the number `spared`.
    pub fn clients(
        &self,
        core: CoreId,
        request: &ListClients,
        closes: bool,
        spared: Option<u64>,
    ) -> ClientList {
        let (now, mut list) = (now(), ClientList::default());
        if request.connection.is_some_and(|(named, _)| named != core) {
            return list;
        }
        let members = self.members.borrow();
        // The rank that a connection must exceed to be among the first.
        let mut least = None;
        for (&number, member) in &*members {
            if Some(number) == spared || !member.matches(number, request) {
                continue;
            }
            if closes {
                member.end(CloseReason::Closed);
            }
            list.matches += 1;
            let info = ClientInfo { core, number, ..member.figures(now) };
            if Some(info.rank(request.order)) > least {
                list.clients.push(info);
            }
            if list.clients.len() >= 2 * request.rows_max() {
                list.sort_and_cut(request);
                least = list.clients.last().map(|last| last.rank(request.order));
            }
        }
        list.sort_and_cut(request);
        for info in &mut list.clients {
            members[&info.number].call_context.presence().caller().report(info);
        }
        if request.with_closed && request.connection.is_none() && !closes {
            let programs = self.closed.borrow().list(request, now);
            list.matches += programs.len() as u64;
            list.clients.extend(programs.into_iter().map(|info| ClientInfo { core, ..info }));
            list.sort_and_cut(request);
        }
        list
    }

    /// The connection that is running.
    #[inline]
    pub fn running(&self) -> CallerId {
        CallerId { number: self.running.get(), core: None }
    }

    /// The context of the calls on a connection of this pool, while it is open.
    pub fn call_context_of(&self, id: CallerId) -> Option<CallContext> {
        self.members.borrow().get(&id.number).map(|member| member.call_context.clone())
    }
}

impl Member {
    fn matches(&self, number: u64, request: &ListClients) -> bool {
        let caller = self.call_context.presence().caller();
        let is_chosen = match request.connection {
            Some((_, named)) => named == number,
            None => request.with_stores || caller.store().is_none(),
        };
        is_chosen
            && self.ends.get().is_none()
            && caller.with_names(|address, user, name| request.matches(address, user, name))
    }

    /// The connection without its texts, which cost far more.
    fn figures(&self, now: Instant) -> ClientInfo {
        let presence = self.call_context.presence();
        let age = now.since(self.opened);
        let (total, rates) = (self.meter.total(), self.meter.rates(now, age));
        ClientInfo {
            from_store: presence.caller().store(),
            age,
            idle: presence.heard().map_or(age, |heard| now.since(heard)),
            calls_in_flight: presence.calls_in_flight() as u64,
            memory_bytes: self.bytes.get() as u64,
            calls_per_second: rates.calls,
            bytes_per_second: rates.bytes,
            calls: total.calls,
            bytes: total.bytes,
            ..ClientInfo::default()
        }
    }
}
