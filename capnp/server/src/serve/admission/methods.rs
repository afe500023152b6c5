//! The rules of all methods: their rights, costs, priorities and cancellation.
//!
//! `Admin`, `TxnKv` and `Watch` declare them in their [tables of methods](pinion_capnp::interface),
//! and all methods of `Link` have one rule. The other interfaces have their rows here, in the order
//! of the methods' numbers. A method without a rule is not served, and a test compares the rules
//! with the schemas.

use self::Counted::{
    AtomicWrite, Chunk, CommitOrRestart, Each, Free, Lease, LoadDone, Raw, Rollback, SnapshotHold,
    StepKeys, StepScan, StepWrite, TxnCommit, TxnDeleteRange, TxnGet, TxnScan,
};
use crate::link::{Link, LinkCall};
use crate::serve::work::Task;
use pinion_capnp::admin::Admin;
use pinion_capnp::interface::Interface;
use pinion_capnp::methods::{LOADER, PINION, RAW};
use pinion_capnp::raw::method::RawMethod;
use pinion_capnp::raw::method::RawMethod::{
    Batch, BatchDelete, BatchGet, BatchPut, CompareAndSwap, Delete, DeleteRange, Get, GetTtl, Put,
    Scan,
};
use pinion_capnp::txn::TxnKv;
use pinion_capnp::txn::server_txn::wire::{TRANSACTION, TXN};
use pinion_capnp::watch;
use pinion_security::Access;

/// How the calls of one method are admitted.
#[derive(Clone, Copy)]
pub(in crate::serve) struct Rule {
    pub(super) need: Need,
    pub(super) counted: Counted,
    pub(super) hold: Hold,
    pub(super) cancel: Cancel,
    /// Whether a session that takes no new work may still call it.
    pub(super) is_continuing: bool,
}

/// The right that a caller needs for a method. The parameters may need further rights.
#[derive(Clone, Copy)]
pub(super) enum Need {
    Nothing,
    /// Any identity, even that of a removed store.
    Login,
    /// A right to some key, or a monitor.
    Regions,
    SomeKey(Access),
    AllKeys,
    Monitor,
    Admin,
    Store,
    StoreOrAdmin,
}

/// What a call counts against its user's limit, by the form of its parameters.
#[derive(Clone, Copy)]
pub(super) enum Counted {
    /// No limit concerns it. A user cannot call `TxnKv` for keys, nor `Link`.
    Free,
    Raw(RawMethod),
    Each,
    Chunk,
    LoadDone,
    TxnGet,
    TxnScan,
    AtomicWrite,
    TxnCommit,
    TxnDeleteRange,
    Lease,
    SnapshotHold,
    /// The steps of a transaction.
    StepKeys,
    StepScan,
    StepWrite,
    CommitOrRestart,
    Rollback,
    Watch,
    Usage,
}

/// How long a call of low priority may wait for a burst. Its parameters may shorten that.
#[derive(Clone, Copy)]
pub(super) enum Hold {
    /// Others may wait for it. The calls of `Txn` are held at the leaders to which they lead.
    Never,
    /// Briefly, because its transaction may have locks elsewhere.
    Step,
    Long,
}

/// Whether a `Finish` cancels a call. It must not if the caller could later take a change for done
/// that was dropped or left half done.
///
/// Later calls of a load wait for `done`, and through it for the chunks before it. A call of a
/// server transaction stays in its transaction's queue, so it must count until it ends. A store
/// takes a call on its link for failed once it has given it up, and a ticket's part goes on by
/// itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cancel {
    Never,
    /// If the call writes nothing.
    IfRead,
    Always,
}

impl Rule {
    /// The rule of an interface's method. `None` if this release does not have the method.
    #[inline]
    pub(in crate::serve) fn of((interface, method): (u64, u16)) -> Option<Self> {
        match interface {
            TxnKv::ID => txn_kv_rule(method),
            watch::Watch::ID => watch_rule(method),
            Admin::ID => admin_rule(method),
            Link::ID => LinkCall::METHODS.iter().any(|row| row.1 == method).then_some(LINK_RULE),
            _ => Some(rows_of(interface).get(usize::from(method))?.1),
        }
    }

    #[inline]
    pub(in crate::serve) fn of_raw(method: RawMethod) -> Self {
        RAW_METHODS[usize::from(method.number())].1
    }

    /// Whether a `Finish` may cancel a call of this method.
    #[inline]
    pub(in crate::serve) fn may_cancel(self, task: &Task) -> bool {
        self.cancel == Cancel::Always || (self.cancel == Cancel::IfRead && !task.is_raw_write())
    }
}

/// A method's name in the schema, and its rule.
type Row = (&'static str, Rule);

const READ: Need = Need::SomeKey(Access::Read);
const WRITE: Need = Need::SomeKey(Access::Write);

const fn rule(need: Need, counted: Counted, hold: Hold, cancel: Cancel) -> Rule {
    Rule { need, counted, hold, cancel, is_continuing: false }
}

/// The rule of a method that goes on with work that has begun.
const fn continuing(need: Need, counted: Counted, hold: Hold, cancel: Cancel) -> Rule {
    Rule { need, counted, hold, cancel, is_continuing: true }
}

const DEFAULT_RULE: Rule = rule(Need::Admin, Free, Hold::Never, Cancel::Never);
const LINK_RULE: Rule = rule(Need::Store, Free, Hold::Never, Cancel::Always);

/// Expands a table of methods to a function that returns the rule of a method's number.
macro_rules! rules {
    (
        $function:ident
        $($(#[$doc:meta])*
        @$number:literal $method:ident $call:tt
        $(or $second_method:ident $second:tt if $is_second:ident)?
        {
            need: $need:ident $(($access:ident))?
            $(, counted: $counted:ident)?
            $(, hold: $hold:ident)?
            $(, cancel: $cancel:ident)?
            $(, is_continuing: $is_continuing:literal)?
            $(, audit: $audit:ident)?
        };)*
    ) => {
        #[inline]
        fn $function(method: u16) -> Option<Rule> {
            match method {
                $($number => Some(Rule {
                    need: Need::$need $((Access::$access))?,
                    $(counted: Counted::$counted,)?
                    $(hold: Hold::$hold,)?
                    $(cancel: Cancel::$cancel,)?
                    $(is_continuing: $is_continuing,)?
                    ..DEFAULT_RULE
                }),)*
                _ => None,
            }
        }
    };
}

pinion_capnp::txn_kv_methods!(rules, txn_kv_rule);
pinion_capnp::watch_methods!(rules, watch_rule);
pinion_capnp::admin_methods!(rules, admin_rule);

#[inline]
fn rows_of(interface: u64) -> &'static [Row] {
    match interface {
        PINION => PINION_METHODS,
        RAW => RAW_METHODS,
        LOADER => LOADER_METHODS,
        TXN => TXN_METHODS,
        TRANSACTION => TRANSACTION_METHODS,
        _ => &[],
    }
}

const PINION_METHODS: &[Row] = &[
    ("raw", rule(READ, Free, Hold::Never, Cancel::Never)),
    ("admin", rule(Need::Login, Free, Hold::Never, Cancel::Never)),
    ("link", rule(Need::Store, Free, Hold::Never, Cancel::Never)),
    ("txnKv", rule(Need::Monitor, Free, Hold::Never, Cancel::Never)),
    ("limits", continuing(Need::Nothing, Free, Hold::Never, Cancel::Never)),
    ("txn", rule(READ, Free, Hold::Never, Cancel::Never)),
    ("watch", rule(READ, Free, Hold::Never, Cancel::Never)),
    ("login", rule(Need::Nothing, Free, Hold::Never, Cancel::Never)),
    ("identity", rule(Need::Nothing, Free, Hold::Never, Cancel::Never)),
    ("enroll", rule(Need::Nothing, Free, Hold::Never, Cancel::Never)),
    ("boundAnswers", rule(Need::Nothing, Free, Hold::Never, Cancel::Never)),
    ("describe", rule(Need::Nothing, Free, Hold::Never, Cancel::Never)),
];

const RAW_METHODS: &[Row] = &[
    ("get", rule(READ, Raw(Get), Hold::Long, Cancel::Always)),
    ("put", rule(WRITE, Raw(Put), Hold::Long, Cancel::IfRead)),
    ("delete", rule(WRITE, Raw(Delete), Hold::Long, Cancel::IfRead)),
    ("batch", rule(READ, Raw(Batch), Hold::Long, Cancel::IfRead)),
    ("batchGet", rule(READ, Raw(BatchGet), Hold::Long, Cancel::Always)),
    ("batchPut", rule(WRITE, Raw(BatchPut), Hold::Long, Cancel::IfRead)),
    ("batchDelete", rule(WRITE, Raw(BatchDelete), Hold::Long, Cancel::IfRead)),
    ("deleteRange", rule(WRITE, Raw(DeleteRange), Hold::Long, Cancel::IfRead)),
    ("scan", rule(READ, Raw(Scan), Hold::Long, Cancel::Always)),
    ("compareAndSwap", rule(WRITE, Raw(CompareAndSwap), Hold::Long, Cancel::IfRead)),
    ("getTtl", rule(READ, Raw(GetTtl), Hold::Long, Cancel::Always)),
    ("bulkLoad", rule(WRITE, Free, Hold::Never, Cancel::Never)),
    ("each", rule(READ, Each, Hold::Long, Cancel::IfRead)),
    ("outcome", continuing(WRITE, Free, Hold::Never, Cancel::Always)),
];

const LOADER_METHODS: &[Row] = &[
    ("put", continuing(WRITE, Chunk, Hold::Long, Cancel::Never)),
    ("done", continuing(WRITE, LoadDone, Hold::Never, Cancel::Never)),
];

const TXN_METHODS: &[Row] = &[
    ("begin", rule(READ, Free, Hold::Never, Cancel::Never)),
    ("get", rule(READ, TxnGet, Hold::Never, Cancel::Never)),
    ("scan", rule(READ, TxnScan, Hold::Never, Cancel::Never)),
    ("atomicWrite", rule(WRITE, AtomicWrite, Hold::Never, Cancel::Never)),
    ("regions", rule(Need::AllKeys, Free, Hold::Never, Cancel::Never)),
    ("deleteRange", rule(WRITE, TxnDeleteRange, Hold::Never, Cancel::Never)),
    ("outcome", rule(WRITE, Free, Hold::Never, Cancel::Never)),
    ("reserve", rule(READ, Free, Hold::Never, Cancel::Never)),
    ("lease", rule(WRITE, Lease, Hold::Never, Cancel::Never)),
    ("commit", rule(READ, TxnCommit, Hold::Never, Cancel::Never)),
    ("leasedKeys", rule(READ, TxnScan, Hold::Never, Cancel::Never)),
    ("hold", rule(READ, SnapshotHold, Hold::Never, Cancel::Never)),
];

const TRANSACTION_METHODS: &[Row] = &[
    ("get", continuing(READ, StepKeys, Hold::Never, Cancel::Never)),
    ("scan", continuing(READ, StepScan, Hold::Never, Cancel::Never)),
    ("write", continuing(READ, StepWrite, Hold::Never, Cancel::Never)),
    ("commit", continuing(READ, CommitOrRestart, Hold::Never, Cancel::Never)),
    ("rollback", continuing(READ, Rollback, Hold::Never, Cancel::Never)),
    ("lock", continuing(WRITE, StepKeys, Hold::Never, Cancel::Never)),
    ("restart", continuing(READ, CommitOrRestart, Hold::Never, Cancel::Never)),
    ("lockFree", continuing(WRITE, StepScan, Hold::Never, Cancel::Never)),
    // Like a commit, these cost nothing and must not overtake the steps before them.
    ("beginScan", continuing(READ, CommitOrRestart, Hold::Never, Cancel::Never)),
    ("endScan", continuing(READ, CommitOrRestart, Hold::Never, Cancel::Never)),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn id_of(interface: &str) -> u64 {
        match interface {
            "Pinion" => PINION,
            "Raw" => RAW,
            "BulkLoader" => LOADER,
            "Txn" => TXN,
            "Transaction" => TRANSACTION,
            "TxnKv" => TxnKv::ID,
            "Watch" => watch::Watch::ID,
            "Admin" => Admin::ID,
            "Link" => Link::ID,
            _ => panic!("the interface {interface} has no table"),
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the schemas are files of the tree")]
    fn each_method_of_the_schemas_has_its_row() {
        let mut count = 0;
        for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../schema")).unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap_or_default();
            for body in text.split("\ninterface ").skip(1) {
                let texts = body.split("\n}").next().unwrap().split("\n\n");
                let lines = texts.filter(|text| !text.contains("# Retired:")).flat_map(str::lines);
                let declared = lines.filter_map(|line| line.strip_prefix("  ")?.split_once(" @"));
                let mut methods: Vec<(usize, &str)> = declared
                    .filter(|(name, _)| !name.contains(' '))
                    .map(|(name, rest)| (rest.split(' ').next().unwrap().parse().unwrap(), name))
                    .collect();
                methods.sort_unstable();
                count += methods.len();
                let id = id_of(body.split(' ').next().unwrap());
                let has_rule = |number| Rule::of((id, number)).is_some();
                let ruled: Vec<_> =
                    (0..256).filter(|number| has_rule(*number)).map(usize::from).collect();
                assert_eq!(ruled, methods.iter().map(|(number, _)| *number).collect::<Vec<_>>());
                // A test of `services` compares the names in the tables of methods.
                let names: Vec<_> = rows_of(id).iter().map(|row| row.0).enumerate().collect();
                assert!(names.is_empty() || names == methods, "{names:?} are not {methods:?}");
            }
        }
        assert!(count >= 139, "{count}");
    }

    #[test]
    fn a_raw_method_is_counted_as_itself() {
        for method in RawMethod::ALL {
            assert!(matches!(Rule::of_raw(method).counted, Raw(counted) if counted == method));
        }
    }
}
