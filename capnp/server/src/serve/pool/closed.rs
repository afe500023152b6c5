//! The connections that have closed lately, summed by IP address, user and name.
//!
//! A program that connects for each request has hardly ever an open connection to show.

use super::Member;
use crate::serve::caller::Meter;
use pinion_capnp::admin::{ClientInfo, ListClients};
use pinion_runtime::Instant;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Programs that a core remembers. Each takes under 1 KiB.
const PROGRAMS_MAX: usize = 256;
/// A program is forgotten when it has closed no connection for so long.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// The IP address, the user and the name.
type Key = (Option<IpAddr>, String, String);

#[derive(Default)]
pub(super) struct Closed(BTreeMap<Key, Program>);

#[derive(Default)]
struct Program {
    /// Its last connection, with the counts of all.
    info: ClientInfo,
    address: Option<SocketAddr>,
    opened: Instant,
    heard: Instant,
    closed: Instant,
    meter: Meter,
}

impl Closed {
    /// Notes that the connection with this number has closed.
    pub(super) fn add(&mut self, number: u64, member: &Member, now: Instant) {
        let presence = member.call_context.presence();
        let mut info = ClientInfo { number, ..ClientInfo::default() };
        presence.caller().report(&mut info);
        let address = presence.caller().with_names(|address, _, _| address);
        let key = (address.map(|it| it.ip()), info.user.clone(), info.name.clone());
        let earlier = self.0.remove(&key).filter(|it| it.is_recent(now));
        let mut program =
            earlier.unwrap_or_else(|| Program { opened: member.opened, ..Program::default() });
        info.closed_connections = program.info.closed_connections + 1;
        info.calls_delayed += program.info.calls_delayed;
        info.calls_refused += program.info.calls_refused;
        program.info = info;
        program.address = address;
        program.opened = program.opened.min(member.opened);
        program.heard = program.heard.max(presence.heard().unwrap_or(member.opened));
        program.closed = now;
        program.meter.add(&member.meter, now);
        if self.0.len() >= PROGRAMS_MAX {
            self.forget_one(now);
        }
        self.0.insert(key, program);
    }

    /// Callers that come once do not displace those that come again and again.
    fn forget_one(&mut self, now: Instant) {
        let least = self.0.iter().min_by_key(|(_, it)| (it.is_listed(now), it.closed));
        if let Some(key) = least.map(|(key, _)| key.clone()) {
            self.0.remove(&key);
        }
    }

    /// The programs that match.
    pub(super) fn list(&self, request: &ListClients, now: Instant) -> Vec<ClientInfo> {
        let matches = |it: &&Program| {
            it.is_listed(now) && request.matches(it.address, &it.info.user, &it.info.name)
        };
        self.0.values().filter(matches).map(|program| program.report(now)).collect()
    }
}

impl Program {
    fn is_recent(&self, now: Instant) -> bool {
        now.since(self.closed) < KEPT_FOR
    }

    /// One closed connection only means that its client has gone.
    fn is_listed(&self, now: Instant) -> bool {
        self.is_recent(now) && self.info.closed_connections > 1
    }

    fn report(&self, now: Instant) -> ClientInfo {
        let age = now.since(self.opened);
        let rates = self.meter.rates(now, age);
        let total = self.meter.total();
        ClientInfo {
            age,
            idle: now.since(self.heard),
            calls_per_second: rates.calls,
            bytes_per_second: rates.bytes,
            calls: total.calls,
            bytes: total.bytes,
            ..self.info.clone()
        }
    }
}
