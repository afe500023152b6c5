//! Lists and closes the connections of a pool for an operator.

use super::{Ending, Member, Pool};
use crate::calls::admin::{ClientInfo, ClientList, ListClients};
use pinion_runtime::{Instant, now};
use pinion_types::CoreId;

impl Pool {
    /// The connections that match, if this is the pool of `core`. With `closes`, they all end,
    /// except for the one with the number `spared`.
    #[doc(hidden)]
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
        for (&number, member) in &*self.members.borrow() {
            if Some(number) == spared || !member.matches(number, request) {
                continue;
            }
            if closes {
                member.end(Ending::Closed);
            }
            list.clients.push(ClientInfo { core, number, ..member.report(now) });
        }
        list.matches = list.clients.len() as u64;
        list.sort_and_cut(request);
        list
    }

    /// The number of the connection that has this room.
    #[doc(hidden)]
    pub fn number_of(&self, room: &super::AnswerRoom) -> Option<u64> {
        let members = self.members.borrow();
        let is_it = |member: &Member| std::ptr::eq(member.room.presence(), room.presence());
        members.iter().find(|(_, member)| is_it(member)).map(|(number, _)| *number)
    }
}

impl Member {
    fn matches(&self, number: u64, request: &ListClients) -> bool {
        let caller = self.room.presence().caller();
        let is_chosen = match request.connection {
            Some((_, named)) => named == number,
            None => request.with_stores || caller.store().is_none(),
        };
        is_chosen
            && self.ends.get().is_none()
            && caller.with_names(|address, user, name| request.matches(address, user, name))
    }

    fn report(&self, now: Instant) -> ClientInfo {
        let presence = self.room.presence();
        let age = now.since(self.opened);
        let (total, rates) = (self.meter.total(), self.meter.rates(now, age));
        let mut info = ClientInfo {
            age,
            idle: presence.heard().map_or(age, |heard| now.since(heard)),
            calls_in_flight: presence.calls_in_flight() as u64,
            memory_bytes: self.bytes.get() as u64,
            calls_per_second: rates.calls,
            bytes_per_second: rates.bytes,
            calls: total.calls,
            bytes: total.bytes,
            ..ClientInfo::default()
        };
        presence.caller().report(&mut info);
        info
    }
}
