//! What transactions did and what came back, in the format of Jepsen's histories.

use crate::order::Order;
use adya::{Opts, Valid, Workload, check};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The isolation that the store promises. It includes the order of real time between all callers.
const PROMISED: &str = "strong-snapshot-isolation";
/// What the promised isolation allows and this one forbids is write skew.
const STRONGER: &str = "serializable";
/// What it promises if all transactions are serializable.
const PROMISED_IF_SERIALIZABLE: &str = "strict-serializable";
/// What the checker cannot judge. It would say that nothing is wrong.
const UNFIT: [&str; 3] = ["duplicate-appends", "duplicate-writes", "unexpected-txn-micro-op-types"];
/// How long the checker may look for one kind of cycle.
const SEARCH_MAX: Duration = Duration::from_secs(20);
/// Keys that are in use at a time.
pub(crate) const KEYS: u64 = 6;
/// Values after which a new key comes into use and the oldest goes: lists stay short.
const VALUES_PER_KEY: u64 = 20;

/// What the names of even and odd keys begin with.
const SIDES: [&str; 2] = ["a", "b"];

/// What the keys of a history hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Lists, to which transactions append. Each read shows the order of all appends before it.
    Lists,
    /// Registers, which transactions overwrite.
    Registers,
}

/// Which kinds of transaction a history has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    /// Optimistic ones with snapshot isolation.
    Plain,
    /// Also pessimistic ones, later tries, computed changes, and serializable ones.
    All,
    /// The same, but all are serializable.
    Serializable,
}

/// What a transaction did with a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// It read what was there; nothing is known of that before the transaction has ended.
    Read { key: u64, found: Option<Vec<u64>> },
    /// It appended a value, or wrote it over the one before.
    Write { key: u64, value: u64 },
}

impl Access {
    fn json(&self, kind: Kind) -> Value {
        match (self, kind) {
            (Self::Write { key, value }, Kind::Lists) => json!(["append", key, value]),
            (Self::Write { key, value }, Kind::Registers) => json!(["w", key, value]),
            (Self::Read { key, found: None }, _) => json!(["r", key, null]),
            (Self::Read { key, found: Some(values) }, Kind::Lists) => json!(["r", key, values]),
            (Self::Read { key, found: Some(values) }, Kind::Registers) => {
                json!(["r", key, values.first()])
            }
        }
    }
}

/// How a transaction ended, or that it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Begun,
    Committed,
    Aborted,
    /// Nobody knows whether it committed.
    Unknown,
}

/// What several callers did.
pub struct History {
    kind: Kind,
    pub(crate) mix: Mix,
    name: String,
    /// A line for each event.
    lines: RefCell<Vec<String>>,
    pub(crate) order: Order,
    /// Values that were given out.
    values: Cell<u64>,
    sessions: Cell<u64>,
    committed: Cell<u64>,
}

/// The events of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transcript {
    kind: Kind,
    mix: Mix,
    /// A line of JSON for each event.
    pub lines: String,
    /// The first timestamp that has contradicted real time.
    disorder: Option<String>,
}

/// What is to be said of a history in which nothing is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistorySummary {
    /// Whether write skew occurred, which snapshot isolation allows. A load in which it never
    /// occurs says little.
    pub has_write_skew: bool,
    /// Whether the checker was done in time.
    pub is_decided: bool,
}

impl History {
    /// Half of the keys of any history are before this one: a split there parts them for good.
    pub const BORDER: &[u8] = b"b/";

    /// An empty history. `name` is part of its keys.
    pub fn new(kind: Kind, name: &str) -> Rc<Self> {
        Self::of(Mix::Plain, kind, name)
    }

    /// The same for other kinds of transaction.
    pub fn of(mix: Mix, kind: Kind, name: &str) -> Rc<Self> {
        Rc::new(Self {
            kind,
            mix,
            name: name.to_owned(),
            lines: RefCell::default(),
            order: Order::default(),
            values: Cell::default(),
            sessions: Cell::default(),
            committed: Cell::default(),
        })
    }

    /// What its keys hold.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Transactions that committed.
    pub fn committed(&self) -> u64 {
        self.committed.get()
    }

    /// All that has happened so far, for a judge.
    pub fn transcript(&self) -> Transcript {
        let lines = self.lines.borrow().concat();
        Transcript { kind: self.kind, mix: self.mix, lines, disorder: self.order.violation() }
    }

    /// The name of a key amid those in use.
    pub fn middle(&self) -> Vec<u8> {
        self.key_name(self.keys().start + KEYS / 2)
    }

    /// A key's name. Every other one is before [`Self::BORDER`].
    pub(crate) fn key_name(&self, key: u64) -> Vec<u8> {
        self.name_in(SIDES[usize::from(key % 2 == 1)], key)
    }

    /// The ranges of names, each from the first to the one after the last, that hold these keys.
    pub(crate) fn ranges(&self, keys: Range<u64>) -> [(Vec<u8>, Vec<u8>); 2] {
        SIDES.map(|side| (self.name_in(side, keys.start), self.name_in(side, keys.end)))
    }

    fn name_in(&self, side: &str, key: u64) -> Vec<u8> {
        format!("{side}/{}/{key:08}", self.name).into_bytes()
    }

    /// The keys in use.
    pub(crate) fn keys(&self) -> Range<u64> {
        let first = self.values.get() / VALUES_PER_KEY;
        first..first + KEYS
    }

    /// A value that was never written.
    pub(crate) fn fresh_value(&self) -> u64 {
        self.values.set(self.values.get() + 1);
        self.values.get()
    }

    /// A session that nobody else uses.
    pub(crate) fn fresh_session(&self) -> u64 {
        self.sessions.set(self.sessions.get() + 1);
        self.sessions.get()
    }

    pub(crate) fn note(&self, session: u64, event: Event, accesses: &[Access]) {
        if event == Event::Committed {
            self.committed.set(self.committed.get() + 1);
        }
        self.lines.borrow_mut().push(self.line(session, event, accesses));
    }

    /// Notes that a snapshot is taken. For the checker it ends now, because later writes must not
    /// show in it. It counts as failed until the returned function is told what it has read.
    pub(crate) fn note_snapshot(
        &self,
        session: u64,
        planned: &[Access],
    ) -> impl FnOnce(&[Access]) + use<'_> {
        let index = self.lines.borrow().len();
        self.note(session, Event::Aborted, planned);
        move |reads| self.lines.borrow_mut()[index] = self.line(session, Event::Committed, reads)
    }

    fn line(&self, session: u64, event: Event, accesses: &[Access]) -> String {
        let what = match event {
            Event::Begun => "invoke",
            Event::Committed => "ok",
            Event::Aborted => "fail",
            Event::Unknown => "info",
        };
        let accesses: Vec<Value> = accesses.iter().map(|access| access.json(self.kind)).collect();
        let line = json!({ "type": what, "process": session, "value": accesses });
        format!("{line}\n")
    }
}

impl Transcript {
    /// Judges whether the transactions were as isolated as the store promises.
    ///
    /// # Errors
    /// What they saw that they could not have, for people.
    pub fn judge(&self) -> Result<HistorySummary, String> {
        let history = adya::History::from_json(&self.lines);
        let history = history.map_err(|error| format!("the history makes no sense: {error}"))?;
        let workload = match self.kind {
            Kind::Lists => Workload::ListAppend,
            Kind::Registers => Workload::RwRegister,
        };
        let report = |model: &str| {
            let options = Opts {
                models: vec![model.to_owned()],
                anomalies: UNFIT.map(str::to_owned).to_vec(),
                timeout: SEARCH_MAX,
                // Both hold of each key by itself, in this store.
                wfr_keys: true,
                linearizable_keys: true,
                ..Opts::default()
            };
            check(&history, workload, &options)
        };
        let model = if self.mix == Mix::Serializable { PROMISED_IF_SERIALIZABLE } else { PROMISED };
        let promised = report(model);
        if promised.valid == Valid::False {
            let anomalies = promised.anomalies.values().flatten();
            let told: Vec<_> = anomalies.map(|there| there.explanation.as_str()).take(3).collect();
            return Err(format!(
                "not {model}: {}\n{}",
                promised.anomaly_types.join(", "),
                told.join("\n")
            ));
        }
        if let Some(disorder) = &self.disorder {
            return Err(format!("timestamps do not follow real time: {disorder}"));
        }
        Ok(HistorySummary {
            has_write_skew: report(STRONGER).valid == Valid::False,
            is_decided: !promised.anomaly_types.iter().any(|kind| kind == "cycle-search-timeout"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::ObservedTimestamp;
    use pinion_client::Timestamp;

    fn read(key: u64, found: &[u64]) -> Access {
        Access::Read { key, found: Some(found.to_vec()) }
    }

    fn write(key: u64, value: u64) -> Access {
        Access::Write { key, value }
    }

    /// A history of transactions that all ran at the same time, each in a session.
    fn at_once(kind: Kind, transactions: &[&[Access]]) -> Result<HistorySummary, String> {
        let history = History::new(kind, "test");
        for event in [Event::Begun, Event::Committed] {
            for (session, accesses) in (1..).zip(transactions) {
                history.note(session, event, accesses);
            }
        }
        history.transcript().judge()
    }

    #[test]
    fn write_skew_is_allowed_and_seen() {
        let one = [read(1, &[]), read(2, &[]), write(1, 1)];
        let other = [read(1, &[]), read(2, &[]), write(2, 2)];
        for kind in [Kind::Lists, Kind::Registers] {
            let judged = at_once(kind, &[&one, &other]).unwrap();
            assert_eq!(judged, HistorySummary { has_write_skew: true, is_decided: true });
        }
    }

    #[test]
    fn write_skew_is_found_among_serializable_transactions() {
        let history = History::of(Mix::Serializable, Kind::Lists, "test");
        for event in [Event::Begun, Event::Committed] {
            history.note(1, event, &[read(2, &[]), write(1, 1)]);
            history.note(2, event, &[read(1, &[]), write(2, 2)]);
        }
        assert!(history.transcript().judge().unwrap_err().contains("G2-item"));
    }

    #[test]
    fn a_lost_update_a_half_seen_transaction_and_an_aborted_one_are_found() {
        let lost = [read(1, &[]), write(1, 1)];
        let found = [read(1, &[]), write(1, 2)];
        let late = [read(1, &[2])];
        assert!(at_once(Kind::Lists, &[&lost, &found, &late]).is_err());
        let both = [write(1, 1), write(2, 2)];
        let half = [read(1, &[1]), read(2, &[])];
        for kind in [Kind::Lists, Kind::Registers] {
            assert!(at_once(kind, &[&both, &half]).is_err());
        }
        let history = History::new(Kind::Lists, "test");
        for (session, accesses, end) in
            [(1, [write(1, 1)], Event::Aborted), (2, [read(1, &[1])], Event::Committed)]
        {
            history.note(session, Event::Begun, &accesses);
            history.note(session, end, &accesses);
        }
        assert!(history.transcript().judge().is_err());
    }

    #[test]
    fn a_session_that_does_not_see_what_it_wrote_is_found() {
        let history = History::new(Kind::Lists, "test");
        for accesses in [[write(1, 1)], [read(1, &[])], [write(1, 2)], [read(1, &[1, 2])]] {
            history.note(1, Event::Begun, &accesses);
            history.note(1, Event::Committed, &accesses);
        }
        let violation = history.transcript().judge().unwrap_err();
        assert!(violation.contains("G-single-item-realtime"), "{violation}");
    }

    #[test]
    fn a_snapshot_that_shows_a_later_write_of_another_session_is_found() {
        for kind in [Kind::Lists, Kind::Registers] {
            for found in [&[][..], &[1]] {
                let history = History::new(kind, "test");
                let planned = [Access::Read { key: 1, found: None }];
                history.note(1, Event::Begun, &planned);
                let note_reads = history.note_snapshot(1, &planned);
                history.note(2, Event::Begun, &[write(1, 1)]);
                history.note(2, Event::Committed, &[write(1, 1)]);
                note_reads(&[read(1, found)]);
                let judged = history.transcript().judge();
                assert_eq!(judged.is_ok(), found.is_empty(), "{kind:?}: {judged:?}");
            }
        }
    }

    #[test]
    fn a_reader_that_sees_only_the_second_of_two_writes_in_a_row_is_found() {
        let history = History::new(Kind::Lists, "test");
        let reads = [read(1, &[]), read(2, &[2])];
        history.note(3, Event::Begun, &reads);
        for number in [1, 2] {
            history.note(number, Event::Begun, &[write(number, number)]);
            history.note(number, Event::Committed, &[write(number, number)]);
        }
        history.note(3, Event::Committed, &reads);
        history.note(4, Event::Begun, &[read(1, &[1])]);
        history.note(4, Event::Committed, &[read(1, &[1])]);
        let violation = history.transcript().judge().unwrap_err();
        assert!(violation.contains("realtime"), "{violation}");
    }

    #[test]
    fn a_commit_below_an_earlier_snapshot_is_found_without_a_read() {
        let history = History::new(Kind::Lists, "test");
        history.order.end(history.order.begin(), ObservedTimestamp::Snapshot(Timestamp(2)));
        history.note(1, Event::Begun, &[write(1, 1)]);
        history.order.end(history.order.begin(), ObservedTimestamp::Commit(Timestamp(1)));
        history.note(1, Event::Committed, &[write(1, 1)]);
        assert!(history.transcript().judge().unwrap_err().contains("real time"));
    }
}
