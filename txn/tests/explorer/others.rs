//! What others do about a transaction whose locks they meet.

use super::client::TTL_MS;
use super::commands::decide;
use super::config::{Kind, bits};
use super::state::{Call, ClientResult, Model, PendingWrites, Phase, State};
use super::steps::Steps;
use pinion_txn::Clock;
use pinion_txn::command::{
    BatchRollback, BlockedReader, CheckSecondaryLocks, CheckTxnStatus, Command, Prewritten,
    ResolveLock, SecondaryLocks, TxnStatus, Undecided,
};
use pinion_txn::read::Fate;
use pinion_txn::testing::try_now;
use pinion_types::{Timestamp, TxnRefusal};

/// How somebody asks who has met a lock.
#[derive(Clone, Copy)]
enum Resolver {
    /// A reader at this timestamp, while the transaction lives.
    Reader(Timestamp),
    /// Anybody, after the lock has expired.
    Late,
}

impl Model {
    pub(crate) fn others(&self, s: &State, id: usize, out: &mut Steps) {
        let txn = &s.txns[id];
        let may_be_met = txn.stood.iter().any(Option::is_some) && txn.kind != Kind::GetNewest;
        if txn.phase == Phase::Waiting || txn.kind == Kind::AtomicWrite {
            return;
        }
        let is_decided = txn.is_dead() || matches!(txn.fate, Some(Fate::Committed(_)));
        if may_be_met && !is_decided {
            for read_ts in self.readers(s, id) {
                self.ask(s, id, Resolver::Reader(read_ts), out);
            }
            if self.config.expires {
                self.ask(s, id, Resolver::Late, out);
            }
            self.complete(s, id, out);
        }
        // One that ends while it waits for pessimistic locks has nothing to roll back.
        let is_unsent = self.program(id).locks != 0 && txn.first_read_ts == Timestamp::ZERO;
        if is_decided {
            self.resolve(s, id, out);
        } else if txn.told == Some(ClientResult::Aborted) && !is_unsent {
            self.roll_back(s, id, out);
        }
    }

    /// The timestamps of the readers that a transaction's lock may block now.
    fn readers(&self, s: &State, id: usize) -> Vec<Timestamp> {
        let mut readers = self.refreshes_behind(s, id);
        for (reader, txn) in s.txns.iter().enumerate().filter(|(reader, _)| *reader != id) {
            let is_reading = txn.phase == Phase::Reading || txn.is_refreshing && txn.has_conflict;
            let is_blocked = bits(self.program(reader).reads).any(|key| {
                let locks = s.regions[s.region_of(key)].data.lock_table();
                let lock = locks.get(&self.keys[key]);
                txn.seen[key].is_none_or(|seen| seen.at < txn.read_ts)
                    && lock.is_some_and(|lock| {
                        lock.start_ts == s.txns[id].start_ts && lock.min_commit_ts <= txn.read_ts
                    })
            });
            if is_reading && is_blocked && !readers.contains(&txn.read_ts) {
                readers.push(txn.read_ts);
            }
        }
        readers
    }

    /// Somebody asks at the primary key, and for an async commit at the others.
    fn ask(&self, s: &State, id: usize, asker: Resolver, out: &mut Steps) {
        let (program, txn) = (self.program(id), &s.txns[id]);
        let mut n = s.clone();
        let question = CheckTxnStatus {
            start_ts: txn.start_ts,
            primary: self.keys[program.primary].clone(),
            reader: Some(asker.reader()),
        };
        self.report_time(&mut n, program.primary, asker);
        let Some(status) = run(&mut n, program.primary, &question, asker) else {
            return out.push_if_new(s, n, "others ask", id, program.primary);
        };
        let fate = match status {
            TxnStatus::Committed(commit_ts) => Fate::Committed(commit_ts),
            TxnStatus::RolledBack => Fate::NotUntil(Timestamp::MAX),
            TxnStatus::NotLocked => Fate::NotUntil(asker.reader().read_ts),
            TxnStatus::Locked(lock) => Fate::NotUntil(Timestamp(lock.min_commit_ts.0 - 1)),
            TxnStatus::LockedAsync(lock, others) => {
                n.txns[id].learn(Fate::NotUntil(Timestamp(lock.min_commit_ts.0 - 1)));
                for key in bits(program.keys()).filter(|key| *key != program.primary) {
                    assert!(others.contains(&self.keys[key].caller_key()), "the list has all keys");
                    self.ask_secondary(&n, id, key, asker, out);
                }
                return out.push_if_new(s, n, "others ask", id, program.primary);
            }
        };
        n.txns[id].learn(fate);
        out.push_if_new(s, n, "others ask", id, program.primary);
    }

    /// Who asks takes a timestamp first, and its call carries that. It matters to a reader whose
    /// own timestamp may not be issued yet.
    fn report_time(&self, s: &mut State, key: usize, asker: Resolver) {
        let Resolver::Reader(read_ts) = asker else { return };
        if self.config.has_computed_reads() {
            let issued = if read_ts > s.issued { self.issue(s) } else { read_ts };
            let region = s.region_of(key);
            s.regions[region].clock.learn_issued(issued);
        }
    }

    fn ask_secondary(&self, s: &State, id: usize, key: usize, asker: Resolver, out: &mut Steps) {
        let mut n = s.clone();
        let question = CheckSecondaryLocks {
            start_ts: s.txns[id].start_ts,
            keys: self.masked(1 << key),
            reader: Some(asker.reader()),
        };
        self.report_time(&mut n, key, asker);
        let Some(status) = run(&mut n, key, &question, asker) else {
            return out.push_if_new(s, n, "others ask", id, key);
        };
        match status {
            SecondaryLocks::Committed(commit_ts) => n.txns[id].learn(Fate::Committed(commit_ts)),
            SecondaryLocks::RolledBack => n.txns[id].learn(Fate::NotUntil(Timestamp::MAX)),
            SecondaryLocks::NotLocked => {
                n.txns[id].learn(Fate::NotUntil(asker.reader().read_ts));
            }
            SecondaryLocks::AllLocked(min_commit_ts) => {
                if s.txns[id].stood[key] != Some(min_commit_ts) {
                    n.wrong = Some("a lock is not the one that has stood there");
                }
            }
        }
        out.push_if_new(s, n, "others ask", id, key);
    }

    /// Somebody finds all keys of an async commit locked.
    fn complete(&self, s: &State, id: usize, out: &mut Steps) {
        let txn = &s.txns[id];
        let locks = bits(self.program(id).keys()).map(|key| txn.stood[key]);
        let Some(locks) = locks.collect::<Option<Vec<_>>>().filter(|_| txn.kind == Kind::Async)
        else {
            return;
        };
        let mut n = s.clone();
        n.txns[id].learn(Fate::Committed(locks.into_iter().max().unwrap()));
        out.push(n, "others find it complete", id, 0);
    }

    /// Somebody handles a lock whose transaction is over.
    fn resolve(&self, s: &State, id: usize, out: &mut Steps) {
        let txn = &s.txns[id];
        let commit_ts = match txn.fate {
            Some(Fate::Committed(commit_ts)) => Some(commit_ts),
            _ => None,
        };
        for key in bits(self.program(id).keys()) {
            let locks = s.regions[s.region_of(key)].data.lock_table();
            if locks.get(&self.keys[key]).is_none_or(|lock| lock.start_ts != txn.start_ts) {
                continue;
            }
            let mut n = s.clone();
            let keys = self.masked(1 << key);
            let resolve = ResolveLock { start_ts: txn.start_ts, commit_ts, keys };
            if let Some(flight) = self.deferred(s, (id, key), &resolve) {
                n.regions[s.region_of(key)].flights.push(flight);
                out.push(n, "others begin a cleanup", id, key);
                continue;
            }
            run(&mut n, key, &resolve, Resolver::Reader(Timestamp::ZERO));
            out.push_if_new(s, n, "others resolve a lock", id, key);
        }
    }

    /// The writes of a cleanup, if they stay in flight while others use the key.
    fn deferred(
        &self,
        s: &State,
        (id, key): (usize, usize),
        resolve: &ResolveLock,
    ) -> Option<PendingWrites> {
        let region = self.config.defers.then(|| &s.regions[s.region_of(key)])?;
        let (latches, _in_flight) = self.latch(s, region, |it| try_now(it.acquire(resolve)))?;
        let decision = decide(resolve, &latches, &region.data, &mut region.clock.clone()).ok()?;
        let call =
            Call { keys: 1 << key, is_refreshed: false, is_repeated: false, is_decided: true };
        let unheard = Prewritten::Locked(Timestamp::ZERO);
        decision
            .ended
            .is_some()
            .then(|| PendingWrites::new(id, call, decision.with_answer(unheard)))
    }

    /// A client that is refused rolls back its primary key. If that is locked for an async commit,
    /// it tries the others.
    pub(crate) fn quit(&self, s: &State, id: usize, out: &mut Steps) {
        let (program, start_ts) = (self.program(id), s.txns[id].start_ts);
        let locks = s.regions[s.region_of(program.primary)].data.lock_table();
        let lock = locks.get(&self.keys[program.primary]);
        let is_locked = lock.is_some_and(|lock| lock.start_ts == start_ts && lock.is_async);
        let keys = if is_locked { program.keys() } else { 1 << program.primary };
        for key in bits(keys).filter(|key| !s.is_latched(1 << key)) {
            let mut n = s.clone();
            let there = &mut n.regions[s.region_of(key)];
            let rollback = BatchRollback { start_ts, keys: self.masked(1 << key) };
            match there.data.run(&rollback, &mut there.clock) {
                Ok(()) => {
                    n.report(id, ClientResult::Aborted);
                    n.txns[id].learn(Fate::NotUntil(Timestamp::MAX));
                }
                Err(Undecided::Refused(TxnRefusal::Committed(commit_ts))) => {
                    n.report(id, ClientResult::Committed(commit_ts));
                }
                Err(Undecided::Blocked(_)) => continue,
                Err(_) => n.report(id, ClientResult::Undetermined),
            }
            out.push(n, "gives up", id, key);
        }
    }

    /// The client has said that the transaction is aborted, and cleans up.
    fn roll_back(&self, s: &State, id: usize, out: &mut Steps) {
        for key in bits(self.program(id).keys()) {
            let mut n = s.clone();
            let rollback =
                BatchRollback { start_ts: s.txns[id].start_ts, keys: self.masked(1 << key) };
            if run(&mut n, key, &rollback, Resolver::Reader(Timestamp::ZERO)).is_some() {
                n.txns[id].learn(Fate::NotUntil(Timestamp::MAX));
            }
            out.push_if_new(s, n, "is rolled back", id, key);
        }
    }
}

impl Resolver {
    fn reader(self) -> BlockedReader {
        match self {
            Self::Reader(read_ts) => BlockedReader { read_ts, ttl_ms: TTL_MS },
            Self::Late => BlockedReader { read_ts: Timestamp::ZERO, ttl_ms: TTL_MS },
        }
    }
}

/// Runs a command on a key, unless it is latched or the command is refused. No refusal is right but
/// that the transaction is too old.
fn run<C: Command>(s: &mut State, key: usize, command: &C, asker: Resolver) -> Option<C::Answer> {
    if s.is_latched(1 << key) {
        return None;
    }
    let region = s.region_of(key);
    let there = &mut s.regions[region];
    let result = match asker {
        Resolver::Reader(_) => there.data.run(command, &mut there.clock),
        Resolver::Late => {
            let mut late: Clock = there.clock.clone();
            late.learn_issued(Timestamp::from_ms(2 * TTL_MS));
            there.data.run(command, &mut late)
        }
    };
    match result {
        Ok(answer) => Some(answer),
        Err(Undecided::Blocked(_) | Undecided::NeedsTimestamp) => None,
        Err(Undecided::Refused(refusal)) => {
            if !matches!(refusal, TxnRefusal::TooOld(_)) {
                s.wrong = Some("others are refused");
            }
            None
        }
    }
}
