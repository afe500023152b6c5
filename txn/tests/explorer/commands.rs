//! The commands that calls carry, and how a leader decides them with the crate's latches.

use crate::client::{FIRST_VALUE, TTL_MS};
use crate::config::{Demand, Kind, bits};
use crate::state::{Call, Model, Region, State};
use bytes::Bytes;
use pinion_txn::command::{
    AtomicWrite, Command, CommitPath, Decided, Prewrite, Prewritten, Undecided,
};
use pinion_txn::latches::{LatchGuard, Latches};
use pinion_txn::testing::{MapRegion, Writes, now, try_now};
use pinion_txn::{Change, Clock, Condition, Mutation};

/// The command of a call.
pub(crate) enum Sent {
    AtomicWrite(AtomicWrite),
    Prewrite(Prewrite),
}

impl Sent {
    /// `None` if it has to wait.
    fn acquire(&self, latches: &Latches) -> Option<LatchGuard> {
        match self {
            Self::AtomicWrite(command) => try_now(latches.acquire(command)),
            Self::Prewrite(command) => try_now(latches.acquire(command)),
        }
    }

    pub(crate) fn decide(
        &self,
        latches: &LatchGuard,
        data: &MapRegion,
        clock: &mut Clock,
    ) -> Result<(Decided<Prewritten>, Writes), Undecided> {
        match self {
            Self::AtomicWrite(command) => {
                let (Decided { answer, visible_from }, writes) =
                    decide(command, latches, data, clock)?;
                Ok((Decided { answer: Prewritten::Committed(answer), visible_from }, writes))
            }
            Self::Prewrite(command) => decide(command, latches, data, clock),
        }
    }
}

fn decide<C: Command>(
    command: &C,
    latches: &LatchGuard,
    data: &MapRegion,
    clock: &mut Clock,
) -> Result<(Decided<C::Answer>, Writes), Undecided> {
    let (mut facts, mut writes) = (now(command.read(data)).unwrap(), Writes::default());
    latches.add_versions_in_flight(&mut facts);
    Ok((command.decide(&facts, clock, &mut writes)?, writes))
}

impl Model {
    /// The latches of a command, unless it has to wait, and those of the commands in flight.
    pub(crate) fn latch(
        &self,
        s: &State,
        region: &Region,
        command: &Sent,
    ) -> Option<(LatchGuard, Vec<LatchGuard>)> {
        let (latches, mut in_flight) = (Latches::default(), Vec::new());
        for flight in &region.flights {
            let guard = self.command(s, flight.txn, flight.call).acquire(&latches).unwrap();
            guard.set_in_flight(flight.visible_from);
            in_flight.push(guard);
        }
        Some((command.acquire(&latches)?, in_flight))
    }

    pub(crate) fn command(&self, s: &State, id: usize, call: Call) -> Sent {
        let (program, txn) = (self.program(id), &s.txns[id]);
        let change = |key: usize| match () {
            () if program.checks >> key & 1 == 1 => Change::Check,
            () if program.deletes >> key & 1 == 1 => Change::Delete,
            () => Change::Put(Bytes::copy_from_slice(&[self.value_of(id, key)])),
        };
        let condition = |demand| match demand {
            Demand::Absent => Condition::Absent,
            Demand::Exists => Condition::Exists,
            Demand::Equals => Condition::Equals(Bytes::from_static(&[FIRST_VALUE])),
            Demand::Unchanged => Condition::UnchangedSince(txn.first_read_ts),
        };
        let mutations = bits(call.keys).map(|key| Mutation {
            condition: program.demands[key].map(condition),
            ..Mutation::new(self.keys[key].clone(), change(key))
        });
        let (mutations, observed_ts) = (mutations.collect(), txn.observed_ts);
        let path = match txn.kind {
            Kind::AtomicWrite => {
                return Sent::AtomicWrite(AtomicWrite { observed_ts, mutations });
            }
            Kind::OnePhase => CommitPath::OnePhase,
            Kind::TwoPhase | Kind::GetNewest => CommitPath::TwoPhase,
            Kind::Async => {
                let others = program.keys() & !(1 << program.primary);
                let secondaries = self.masked(others);
                let secondaries = secondaries.iter().map(|key| key.caller_key().into()).collect();
                CommitPath::Async { secondaries }
            }
        };
        Sent::Prewrite(Prewrite {
            start_ts: txn.start_ts,
            read_ts: match (program.is_blind(), call.is_refreshed) {
                (true, _) => None,
                (false, true) => Some(txn.read_ts),
                (false, false) => Some(txn.first_read_ts),
            },
            observed_ts,
            primary: self.keys[program.primary].clone(),
            ttl_ms: TTL_MS,
            mutations,
            path,
        })
    }
}
