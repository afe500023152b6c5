//! What an exploration is about: a line of words, so that one can be written on the command line.
//!
//! `regions=1|2`, `split`, `changes=N`, `loses`, `doubles`, `expires`, `refreshes`, `parts`,
//! `recent`, `collects=N`, `moves=N`, `lapses`, `repeats`, `quits`, `defers`, and for each
//! transaction words joined by commas:
//!
//! - how it commits: `one` phase, `async`, `two` phases; or `write` for changes without a
//!   transaction, `get` for a read of the newest versions, `read` for a snapshot;
//! - `r01` reads keys 0 and 1, `w1` writes key 1, `d0` deletes key 0, `c0` checks key 0;
//! - `scan` or `reverse`: it reads its keys as a range, and refreshes them as one;
//! - conditions on keys that it changes or checks: `absent0`, `exists0`, `equals0` (the value that
//!   transaction 0 writes), `unchanged0` (since it began);
//! - `a0` adds to key 0. The store computes the sum unless the transaction reads the key; `fits0`
//!   gives that sum a bound which does not allow a second addition;
//! - `l01` locks keys 0 and 1 pessimistically and reads them; with `each` one at a time, in any
//!   order; with `again` as a later try does, which checks no key for its lock. With `r0` too, it
//!   may read key 0 before it has the lock;
//! - `serializable`: it commits in two phases if it has reads to validate;
//! - `p1`: its primary key is key 1;
//! - `after0`: it begins when transaction 0 is over, by the same client;
//! - `told0`: the same by another client.

/// The keys of an exploration, as bits and as indexes in arrays.
pub(crate) const KEYS: usize = 2;
pub(crate) const KEY_NAMES: [&[u8]; KEYS] = [b"a", b"b"];

/// What a client does.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Kind {
    OnePhase,
    Async,
    TwoPhase,
    AtomicWrite,
    GetNewest,
}

/// How a transaction reads its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadMode {
    Gets,
    Scan,
    ReverseScan,
}

/// A condition on a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyCondition {
    Absent,
    Exists,
    /// It has the value that transaction 0 writes.
    Equals,
    /// Nobody has changed it since the caller began.
    Unchanged,
    /// The sum that the store computes is within its bound.
    Fits,
}

/// One transaction, or another call.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) kind: Kind,
    pub(crate) reads: u8,
    /// Of `reads`, those that it may read without a pessimistic lock.
    pub(crate) early_reads: u8,
    pub(crate) reading: ReadMode,
    /// By key.
    pub(crate) demands: [Option<KeyCondition>; KEYS],
    /// The keys that it gives a value or deletes.
    pub(crate) changes: u8,
    /// Of `changes`, those that it deletes.
    pub(crate) deletes: u8,
    /// Of `changes`, those that it adds to.
    pub(crate) adds: u8,
    /// Of `reads`, those that it locks pessimistically, and whether with a wait for each.
    pub(crate) locks: u8,
    pub(crate) locks_each: bool,
    pub(crate) is_serializable: bool,
    /// Of `reads`, those that it refreshes up to its commit.
    pub(crate) validates: u8,
    /// The keys that it locks and leaves as they are.
    pub(crate) checks: u8,
    pub(crate) primary: usize,
    /// Which transaction must be over first, and whether it is the same client's.
    pub(crate) previous: Option<(usize, bool)>,
}

impl Program {
    /// The keys that it locks or changes.
    pub(crate) fn keys(&self) -> u8 {
        self.changes | self.checks
    }

    /// The keys whose values the store computes.
    pub(crate) fn computed(&self) -> u8 {
        self.adds & !self.reads
    }

    /// Whether it writes without having seen anything.
    pub(crate) fn is_blind(&self) -> bool {
        self.reads | self.checks == 0
    }

    fn parse(words: &str) -> Self {
        let mut kind = None;
        let (mut reads, mut writes, mut deletes, mut checks) = (0, 0, 0, 0);
        let (mut primary, mut previous) = (None, None);
        let (mut reading, mut demands) = (ReadMode::Gets, [None; KEYS]);
        let (mut adds, mut locks) = (0, 0);
        let (mut locks_each, mut is_again, mut is_serializable) = (false, false, false);
        for word in words.split(',') {
            let (name, digits) = word.split_at(word.find(char::is_numeric).unwrap_or(word.len()));
            let keys = digits.bytes().fold(0, |keys, digit| keys | 1 << (digit - b'0'));
            let number = || digits.parse::<usize>().unwrap();
            let mut demand = |demand| bits(keys).for_each(|key| demands[key] = Some(demand));
            match name {
                "one" => kind = Some(Kind::OnePhase),
                "async" => kind = Some(Kind::Async),
                "two" | "read" => kind = Some(Kind::TwoPhase),
                "write" => kind = Some(Kind::AtomicWrite),
                "get" => kind = Some(Kind::GetNewest),
                "r" => reads = keys,
                "w" => writes = keys,
                "d" => deletes = keys,
                "c" => checks = keys,
                "a" => adds = keys,
                "l" => locks = keys,
                "each" => locks_each = true,
                "again" => is_again = true,
                "serializable" => is_serializable = true,
                "fits" => demand(KeyCondition::Fits),
                "scan" => reading = ReadMode::Scan,
                "reverse" => reading = ReadMode::ReverseScan,
                "absent" => demand(KeyCondition::Absent),
                "exists" => demand(KeyCondition::Exists),
                "equals" => demand(KeyCondition::Equals),
                "unchanged" => demand(KeyCondition::Unchanged),
                "p" => primary = Some(number()),
                "after" => previous = Some((number(), true)),
                "told" => previous = Some((number(), false)),
                _ => panic!("what is {word:?}?"),
            }
        }
        let changes = writes | deletes | adds;
        if changes != 0 && !is_again {
            checks |= locks & !changes;
        }
        let validates = match reading {
            _ if !is_serializable || changes == 0 => 0,
            ReadMode::Gets => (reads | locks) & !changes,
            ReadMode::Scan | ReadMode::ReverseScan => reads | locks,
        };
        if validates != 0 {
            kind = Some(Kind::TwoPhase);
        }
        let first = bits(changes | checks).next().unwrap_or(0);
        Self {
            kind: kind.unwrap_or_else(|| panic!("{words} does not say how it commits")),
            reads: reads | locks,
            early_reads: reads,
            reading,
            demands,
            changes,
            deletes,
            adds,
            locks,
            locks_each,
            is_serializable,
            validates,
            checks,
            primary: primary.unwrap_or(first),
            previous,
        }
    }
}

/// What may happen in an exploration.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub(crate) struct Config {
    pub(crate) programs: Vec<Program>,
    /// How many regions the keys are in at first.
    pub(crate) regions: usize,
    /// Whether the one region may be split.
    pub(crate) splits: bool,
    /// How often a leader may change.
    pub(crate) changes_max: u8,
    /// Answers may be lost.
    pub(crate) loses: bool,
    /// A call may arrive twice.
    pub(crate) doubles: bool,
    /// A transaction whose lock somebody has met may have expired at any time.
    pub(crate) expires: bool,
    /// A transaction tries to move its snapshot after a conflict.
    pub(crate) refreshes: bool,
    /// Each key is prewritten by a call of its own, in one region too.
    pub(crate) parts: bool,
    /// The oracle's timestamps are a millisecond apart, and not one.
    pub(crate) is_recent: bool,
    /// How often the safe points may rise.
    pub(crate) collects: u8,
    /// How often the oracle may move to another store. Its answers to leaders may then come late.
    pub(crate) moves_max: u8,
    /// Pessimistic locks, and positions in their queues, may expire at any time.
    pub(crate) lapses: bool,
    /// A request for pessimistic locks may arrive once more, at any later time.
    pub(crate) repeats: bool,
    /// A client that is refused may roll back while others of its calls are under way.
    pub(crate) quits: bool,
    /// A cleanup that others may follow stays in flight, and may be lost.
    pub(crate) defers: bool,
}

impl Config {
    pub(crate) fn parse(line: &str) -> Self {
        let mut config = Self { regions: 2, ..Self::default() };
        for word in line.split_whitespace() {
            let (name, value) = word.split_once('=').unwrap_or((word, "1"));
            let number = || value.parse::<u8>().unwrap();
            match name {
                "regions" => config.regions = number().into(),
                "split" => (config.splits, config.regions) = (true, 1),
                "changes" => config.changes_max = number(),
                "loses" => config.loses = true,
                "doubles" => config.doubles = true,
                "expires" => config.expires = true,
                "refreshes" => config.refreshes = true,
                "parts" => config.parts = true,
                "recent" => config.is_recent = true,
                "collects" => config.collects = number(),
                "moves" => config.moves_max = number(),
                "lapses" => config.lapses = true,
                "repeats" => config.repeats = true,
                "defers" => config.defers = true,
                "quits" => config.quits = true,
                _ => config.programs.push(Program::parse(word)),
            }
        }
        config
    }

    /// Whether somebody may read at a timestamp that a leader has computed.
    pub(crate) fn has_computed_reads(&self) -> bool {
        self.programs.iter().any(|program| program.locks | program.validates != 0)
    }
}

/// The positions of the bits of a mask.
pub(crate) fn bits(mask: u8) -> impl Iterator<Item = usize> {
    (0..KEYS).filter(move |key| mask >> key & 1 == 1)
}
