//! The commands that calls carry, and how a leader decides them with the crate's latches.

use super::client::{FIRST_VALUE, TTL_MS};
use super::config::{KeyCondition, Kind, bits};
use super::state::{Call, Model, Region, State};
use bytes::Bytes;
use pinion_txn::command::{
    AtomicWrite, Command, CommitPath, ComputedPrewrite, Decided, Ended, Prewrite, Prewritten,
    ResolveLock, Undecided, Writer,
};
use pinion_txn::compute::{self, ComputeError, Operation};
use pinion_txn::latches::{LatchGuard, Latches};
use pinion_txn::testing::{MapRegion, Writes, now, try_now};
use pinion_txn::{Change, Clock, Condition, Mutation};
use pinion_types::TxnRefusal;

/// The command of a call.
pub(crate) enum SentCommand {
    AtomicWrite(AtomicWrite),
    Prewrite(Prewrite),
    Computed(ComputedPrewrite),
}

/// What a leader has made of a command.
pub(crate) struct Decision<A = Prewritten> {
    pub(crate) decided: Decided<A>,
    pub(crate) writes: Writes,
    /// The values that the command has computed, for its successors.
    pub(crate) computed: Vec<(usize, Bytes)>,
    pub(crate) ended: Option<Ended>,
}

impl<A> Decision<A> {
    pub(crate) fn with_answer(self, answer: Prewritten) -> Decision {
        let Self { decided: Decided { visible_from, .. }, writes, computed, ended } = self;
        Decision { decided: Decided { answer, visible_from }, writes, computed, ended }
    }
}

impl SentCommand {
    /// `None` if it has to wait.
    pub(crate) fn acquire(&self, latches: &Latches) -> Option<LatchGuard> {
        match self {
            Self::AtomicWrite(command) => try_now(latches.acquire(command)),
            Self::Prewrite(command) => try_now(latches.acquire(command)),
            Self::Computed(command) => try_now(latches.acquire(command)),
        }
    }

    pub(crate) fn writer(&self) -> Option<Writer> {
        match self {
            Self::AtomicWrite(command) => command.writer(),
            Self::Prewrite(command) => command.writer(),
            Self::Computed(command) => command.writer(),
        }
    }

    pub(crate) fn decide(
        &self,
        latches: &LatchGuard,
        data: &MapRegion,
        clock: &mut Clock,
    ) -> Result<Decision, Undecided> {
        match self {
            Self::AtomicWrite(command) => {
                let decision = decide(command, latches, data, clock)?;
                let commit_ts = decision.decided.answer;
                Ok(decision.with_answer(Prewritten::Committed(commit_ts)))
            }
            Self::Prewrite(command) => decide(command, latches, data, clock),
            Self::Computed(command) => {
                let decision = decide(command, latches, data, clock)?;
                match decision.decided.answer.clone() {
                    Ok(answer) => Ok(decision.with_answer(answer)),
                    // A client gives up after it as after a condition that is false.
                    Err(ComputeError::OutOfBounds { key, .. }) => {
                        assert_eq!(decision.writes.0, [], "a sum out of bounds writes nothing");
                        Err(TxnRefusal::ConditionFailed(key).into())
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
}

pub(crate) fn decide<C: Command>(
    command: &C,
    latches: &LatchGuard,
    data: &MapRegion,
    clock: &mut Clock,
) -> Result<Decision<C::Answer>, Undecided> {
    let (mut facts, mut writes) = (now(command.read(data)).unwrap(), Writes::default());
    latches.add_versions_in_flight(&mut facts);
    let decided = command.decide(&facts, clock, &mut writes)?;
    Ok(Decision {
        decided,
        writes,
        computed: command.computed_values(&facts),
        ended: command.ended(&facts),
    })
}

impl Model {
    /// The latches of a command, unless it has to wait, and those of the commands in flight.
    pub(crate) fn latch(
        &self,
        s: &State,
        region: &Region,
        acquire: impl FnOnce(&Latches) -> Option<LatchGuard>,
    ) -> Option<(LatchGuard, Vec<LatchGuard>)> {
        let (latches, mut in_flight) = (Latches::default(), Vec::new());
        for flight in &region.flights {
            let guard = match flight.ended {
                None => self.command(s, flight.txn, flight.call).acquire(&latches).unwrap(),
                Some(Ended { start_ts, commit_ts, .. }) => {
                    let keys = self.masked(flight.call.keys);
                    now(latches.acquire(&ResolveLock { start_ts, commit_ts, keys }))
                }
            };
            guard.set_computed(flight.computed.clone());
            guard.set_in_flight(flight.visible_from, flight.ended);
            in_flight.push(guard);
        }
        Some((acquire(&latches)?, in_flight))
    }

    pub(crate) fn command(&self, s: &State, id: usize, call: Call) -> SentCommand {
        let (program, txn) = (self.program(id), &s.txns[id]);
        let change = |key: usize| match () {
            () if program.checks >> key & 1 == 1 => Change::Check,
            () if program.deletes >> key & 1 == 1 => Change::Delete,
            () if program.adds >> key & 1 == 1 => {
                let read = txn.seen[key].map(|seen| text(seen.value));
                let add = [Operation::add(Self::amount_of(id).into())];
                Change::Put(compute::apply(&self.keys[key], read.as_deref(), &add).unwrap())
            }
            () => Change::Put(text(self.value_of(id, key))),
        };
        let condition = |demand| match demand {
            KeyCondition::Absent => Some(Condition::Absent),
            KeyCondition::Exists => Some(Condition::Exists),
            KeyCondition::Equals => Some(Condition::Equals(text(FIRST_VALUE))),
            KeyCondition::Unchanged => Some(Condition::UnchangedSince(txn.first_read_ts)),
            KeyCondition::Fits => None,
        };
        let mutations = bits(call.keys).map(|key| Mutation {
            condition: program.demands[key].and_then(condition),
            ..Mutation::new(self.keys[key].clone(), change(key))
        });
        let (mutations, observed_ts) = (mutations.collect(), txn.observed_ts);
        let path = match txn.kind {
            Kind::AtomicWrite => {
                return SentCommand::AtomicWrite(AtomicWrite { observed_ts, mutations });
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
        let prewrite = Prewrite {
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
        };
        let computed = program.computed() & call.keys;
        if computed == 0 {
            return SentCommand::Prewrite(prewrite);
        }
        let operations = bits(computed).map(|key| {
            let is_bounded = program.demands[key] == Some(KeyCondition::Fits);
            let bound = if is_bounded { Self::bound_of(id).into() } else { i64::MAX };
            let add = Operation::add_within(Self::amount_of(id).into(), 0..=bound);
            (self.keys[key].clone(), vec![add])
        });
        SentCommand::Computed(ComputedPrewrite::new(prewrite, &operations.collect()))
    }
}

/// A number as it is stored.
fn text(number: u8) -> Bytes {
    number.to_string().into()
}
