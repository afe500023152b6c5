//! What the world of an exploration consists of.

use super::commands::Decision;
use super::config::{Config, KEY_NAMES, KEYS, Kind, Program, bits};
use super::locking::Locking;
use super::queues::Queues;
use bytes::Bytes;
use pinion_txn::command::{Decided, Ended, Prewritten};
use pinion_txn::read::{Fate, KnownTransactions};
use pinion_txn::testing::{MapRegion, Writes};
use pinion_txn::{Clock, Key};
use pinion_types::{Timestamp, TxnRefusal};

/// Where a client is.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum Phase {
    #[default]
    Waiting,
    Reading,
    Committing,
    /// Its client has gone, or has its answer.
    Over,
}

/// A prewrite, or a write without a transaction, that is under way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Call {
    pub(crate) keys: u8,
    /// It has the snapshot to which the transaction moved after a conflict.
    pub(crate) is_refreshed: bool,
    /// It was sent before, and nobody knows what became of that copy.
    pub(crate) is_repeated: bool,
    /// Its region's leader has decided it. Its writes are in flight.
    pub(crate) is_decided: bool,
}

/// What a client was told at last.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ClientResult {
    Committed(Timestamp),
    Aborted,
    /// Nobody can say any more what became of it.
    Undetermined,
}

/// A value that was read: the number of the transaction that wrote it, from 1, or 0 for none, plus
/// what was added since.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ValueRead {
    pub(crate) value: u8,
    /// It is right at this timestamp.
    pub(crate) at: Timestamp,
}

/// A transaction and its client.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Txn {
    pub(crate) phase: Phase,
    /// How it commits: changes only from one phase to async, when a split parts its keys.
    pub(crate) kind: Kind,
    pub(crate) start_ts: Timestamp,
    /// The snapshot of its first prewrites, and the present one.
    pub(crate) first_read_ts: Timestamp,
    pub(crate) read_ts: Timestamp,
    pub(crate) observed_ts: Timestamp,
    pub(crate) seen: [Option<ValueRead>; KEYS],
    pub(crate) calls: Vec<Call>,
    /// Keys of which the client knows that they are locked, and the largest `min_commit_ts` of
    /// those locks.
    pub(crate) known: u8,
    pub(crate) min_commit_ts: Timestamp,
    /// Keys whose prewrite was refused; whether that was for a change that came after the snapshot.
    pub(crate) refused: u8,
    pub(crate) has_conflict: bool,
    /// It has a later snapshot, and checks what it has read.
    pub(crate) is_refreshing: bool,
    pub(crate) has_doubled: bool,
    pub(crate) locking: Locking,
    /// By key: up to when a serializable transaction has validated its read.
    pub(crate) validated: [Timestamp; KEYS],
    pub(crate) told: Option<ClientResult>,
    /// By key: the `min_commit_ts` of the lock that has stood there. Whoever learned of it may use
    /// that at any later time.
    pub(crate) stood: [Option<Timestamp>; KEYS],
    /// What others have learned of it, and may use at any later time.
    pub(crate) fate: Option<Fate>,
    /// When it was committed in truth.
    pub(crate) truth: Option<Timestamp>,
}

/// Writes that are decided and not applied.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PendingWrites {
    pub(crate) txn: usize,
    pub(crate) call: Call,
    pub(crate) writes: Writes,
    pub(crate) visible_from: Timestamp,
    pub(crate) answer: Prewritten,
    pub(crate) computed: Vec<(usize, Bytes)>,
    /// The outcome that it writes, if it is a cleanup. Nobody waits for the answer then.
    pub(crate) ended: Option<Ended>,
}

impl PendingWrites {
    pub(crate) fn new(txn: usize, call: Call, decision: Decision) -> Self {
        let Decision { decided: Decided { answer, visible_from }, writes, computed, ended } =
            decision;
        Self { txn, call, writes, visible_from, answer, computed, ended }
    }
}

/// A region and its leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Region {
    pub(crate) data: MapRegion,
    pub(crate) clock: Clock,
    pub(crate) queues: Queues,
    /// In the order of the log.
    pub(crate) flights: Vec<PendingWrites>,
    /// Up to here the scheduler knows that no older transaction has a lock here.
    pub(crate) clean: Timestamp,
    /// The oracle's answer to a new leader, while it is on its way.
    pub(crate) answer: Option<OracleAnswer>,
}

/// What the oracle tells a new leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct OracleAnswer {
    pub(crate) issued: Timestamp,
    pub(crate) txn_safe_point: Timestamp,
    pub(crate) gc_safe_point: Timestamp,
}

/// The whole world.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct State {
    pub(crate) regions: Vec<Region>,
    pub(crate) txns: Vec<Txn>,
    /// The latest timestamp that was issued.
    pub(crate) issued: Timestamp,
    /// Where the present oracle began: the durable upper bound of the one before.
    pub(crate) oracle_start: Timestamp,
    pub(crate) moves: u8,
    pub(crate) txn_safe_point: Timestamp,
    pub(crate) gc_safe_point: Timestamp,
    pub(crate) rounds: u8,
    pub(crate) changes: u8,
    /// What a step has found wrong.
    pub(crate) wrong: Option<&'static str>,
}

/// One exploration: what may happen, and the keys.
pub(crate) struct Model {
    pub(crate) config: Config,
    pub(crate) keys: [Key; KEYS],
}

impl Model {
    pub(crate) fn new(line: &str) -> Self {
        Self { config: Config::parse(line), keys: KEY_NAMES.map(Key::new) }
    }

    pub(crate) fn initial(&self) -> State {
        let mut clock = Clock::new(Timestamp::ZERO);
        clock.start(self.tick(), Timestamp::ZERO);
        let region = Region {
            data: MapRegion::default(),
            clock,
            queues: Queues::default(),
            flights: Vec::new(),
            clean: Timestamp::ZERO,
            answer: None,
        };
        let txn = |program: &Program| Txn {
            phase: Phase::Waiting,
            kind: program.kind,
            start_ts: Timestamp::ZERO,
            first_read_ts: Timestamp::ZERO,
            read_ts: Timestamp::ZERO,
            observed_ts: Timestamp::ZERO,
            seen: [None; KEYS],
            calls: Vec::new(),
            known: 0,
            min_commit_ts: Timestamp::ZERO,
            refused: 0,
            has_conflict: false,
            is_refreshing: false,
            has_doubled: false,
            locking: Locking::default(),
            validated: [Timestamp::ZERO; KEYS],
            told: None,
            stood: [None; KEYS],
            fate: None,
            truth: None,
        };
        State {
            regions: vec![region; self.config.regions],
            txns: self.config.programs.iter().map(txn).collect(),
            issued: self.tick(),
            oracle_start: Timestamp::ZERO,
            moves: 0,
            txn_safe_point: Timestamp::ZERO,
            gc_safe_point: Timestamp::ZERO,
            rounds: 0,
            changes: 0,
            wrong: None,
        }
    }

    /// The distance of the oracle's timestamps.
    pub(crate) fn tick(&self) -> Timestamp {
        if self.config.is_recent { Timestamp::from_ms(1) } else { Timestamp(1) }
    }

    /// Issues a timestamp.
    pub(crate) fn issue(&self, state: &mut State) -> Timestamp {
        state.issued = Timestamp(state.issued.0 + self.tick().0).max(state.oracle_start);
        state.issued
    }

    pub(crate) fn program(&self, txn: usize) -> &Program {
        &self.config.programs[txn]
    }

    /// The value that a reader sees of a transaction's change: its number from 1, or 0 for none.
    pub(crate) fn value_of(&self, txn: usize, key: usize) -> u8 {
        let is_delete = self.program(txn).deletes >> key & 1 == 1;
        if is_delete { 0 } else { u8::try_from(txn + 1).unwrap() }
    }

    /// What a transaction adds. No sum is that of other additions, or the value of a put.
    pub(crate) fn amount_of(txn: usize) -> u8 {
        4 << txn
    }

    /// The bound of a transaction's sum: it allows a put below the addition.
    pub(crate) fn bound_of(txn: usize) -> u8 {
        Self::amount_of(txn) + 3
    }

    pub(crate) fn masked(&self, mask: u8) -> Vec<Key> {
        bits(mask).map(|key| self.keys[key].clone()).collect()
    }
}

impl State {
    /// The region of a key.
    pub(crate) fn region_of(&self, key: usize) -> usize {
        if self.regions.len() == 1 { 0 } else { key }
    }

    /// Those of some keys that are in a region.
    pub(crate) fn keys_in(&self, region: usize, keys: u8) -> u8 {
        if self.regions.len() == 1 { keys } else { keys & 1 << region }
    }

    /// Some keys, grouped by region.
    pub(crate) fn by_region(&self, keys: u8) -> impl Iterator<Item = u8> {
        (0..self.regions.len()).map(move |it| self.keys_in(it, keys)).filter(|keys| *keys != 0)
    }

    /// Admits a read. One above what was issued does not count as issued.
    pub(crate) fn admit(&mut self, region: usize, at: Timestamp) -> Result<(), TxnRefusal> {
        let clock = &mut self.regions[region].clock;
        clock.learn_issued(at.min(self.issued));
        clock.admit_read(at)
    }

    /// Whether a key is latched: something about it is decided and not applied.
    pub(crate) fn is_latched(&self, keys: u8) -> bool {
        let flights = self.regions.iter().flat_map(|region| &region.flights);
        flights.into_iter().any(|flight| flight.call.keys & keys != 0)
    }

    /// Whether a reader at `at` has to wait for writes in flight.
    pub(crate) fn must_wait(&self, key: usize, at: Timestamp) -> bool {
        let flights = &self.regions[self.region_of(key)].flights;
        let mut open = flights.iter().filter(|flight| flight.ended.is_none());
        open.any(|flight| flight.call.keys >> key & 1 == 1 && flight.visible_from <= at)
    }

    /// A client gets its answer.
    pub(crate) fn report(&mut self, id: usize, told: ClientResult) {
        if self.txns[id].told.is_some_and(|before| before != told) {
            self.wrong = Some("a client was told two things");
        }
        self.txns[id].end(told);
        if let ClientResult::Committed(commit_ts) = told {
            self.txns[id].learn(Fate::Committed(commit_ts));
        }
    }

    /// Notes that a transaction is committed.
    pub(crate) fn set_truth(&mut self, id: usize, commit_ts: Timestamp) {
        if self.txns[id].truth.is_some_and(|before| before != commit_ts) {
            self.wrong = Some("committed at two timestamps");
        }
        if commit_ts > self.issued.next() {
            self.wrong = Some("a commit more than one above what was issued");
        }
        self.txns[id].truth = Some(commit_ts);
    }

    /// Whether nothing is left to do.
    pub(crate) fn is_over(&self) -> bool {
        let is_idle = |region: &Region| {
            region.flights.is_empty()
                && region.data.lock_table().is_empty()
                && region.queues.is_idle()
        };
        let is_done =
            |txn: &Txn| txn.phase == Phase::Over && txn.calls.is_empty() && txn.locking.is_done();
        self.txns.iter().all(is_done) && self.regions.iter().all(is_idle)
    }

    /// What is known of all transactions.
    pub(crate) fn known(&self) -> KnownTransactions {
        let mut known = KnownTransactions::default();
        for txn in &self.txns {
            if let Some(fate) = txn.fate {
                known.add(txn.start_ts, fate);
            }
        }
        known
    }
}

impl Txn {
    /// Adds what others have learned.
    pub(crate) fn learn(&mut self, fate: Fate) {
        self.fate = match (self.fate, fate) {
            (Some(Fate::Committed(known)), _) => Some(Fate::Committed(known)),
            (Some(Fate::NotUntil(known)), Fate::NotUntil(ts)) => {
                Some(Fate::NotUntil(known.max(ts)))
            }
            (_, fate) => Some(fate),
        };
    }

    /// Whether it is known to be rolled back.
    pub(crate) fn is_dead(&self) -> bool {
        self.fate == Some(Fate::NotUntil(Timestamp::MAX))
    }

    pub(crate) fn change_call(&mut self, from: Call, to: Option<Call>) {
        if let Some(index) = self.calls.iter().position(|there| *there == from) {
            self.calls.remove(index);
            self.calls.extend(to);
            self.calls.sort();
        }
    }

    fn end(&mut self, told: ClientResult) {
        self.phase = Phase::Over;
        self.told = Some(told);
        if let ClientResult::Committed(commit_ts) = told {
            self.observed_ts = self.observed_ts.max(commit_ts);
        }
    }
}
