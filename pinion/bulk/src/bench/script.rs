//! A script: the user's own transactions, as a workload's file describes them.
//!
//! A transaction is a list of steps. A step names slots, and a slot stands for the keys that the
//! transaction has drawn from a set. The slots are filled before the first try, so all steps that
//! name a slot use the same keys, and so do all tries.
//!
//! - `sets`: the sets, and the keys of their records;
//! - `draw`: fills the slots;
//! - `drawn`: a transaction with its keys and values, and how it is played.

mod draw;
mod drawn;
mod sets;

pub(super) use draw::Drawer;
pub(super) use drawn::{Drawn, Step};
pub(super) use sets::{Set, Sets, is_inserted_by};

use super::amounts::Amounts;
use super::shape::Kind;
use serde_json::{Value, json};

/// The sets and the transactions of a file, each in the order of their names.
pub(super) struct Script {
    pub(super) sets: Sets,
    pub(super) transactions: Vec<Template>,
}

/// A kind of transactions.
pub(super) struct Template {
    pub(super) name: String,
    /// The shares of a script add up to 1.
    pub(super) share: f64,
    pub(super) is_serializable: bool,
    /// The slot of a parent precedes those within it.
    pub(super) slots: Vec<Slot>,
    pub(super) steps: Vec<StepTemplate>,
}

/// Keys of one set.
pub(super) struct Slot {
    /// `SET` or `SET.LABEL`.
    pub(super) name: String,
    pub(super) set: usize,
    /// The slot whose only key these keys lie within.
    pub(super) parent: Option<usize>,
    pub(super) count: Amounts,
    /// Whether a step inserts the keys. They are then new, and not drawn.
    pub(super) is_inserted: bool,
}

pub(super) enum StepTemplate {
    /// Reads, locks, checks, puts, inserts or deletes the keys of slots.
    Keys(Kind, Vec<usize>),
    /// Adds an amount to the keys of slots.
    Add(Vec<usize>, i64),
    /// Reads up to so many pairs of a set.
    Scan { set: usize, range: ScanRange, limit: Amounts },
}

/// The part of its set that a scan reads.
pub(super) enum ScanRange {
    Whole,
    /// From the first key of a slot on.
    From(usize),
    /// The keys within that of a slot.
    Within(usize),
}

impl Script {
    pub(super) fn deletes(&self) -> bool {
        let mut steps = self.transactions.iter().flat_map(|template| &template.steps);
        steps.any(|step| matches!(step, StepTemplate::Keys(Kind::Delete, _)))
    }

    /// The sets in which transactions may write keys that are not among the records.
    pub(super) fn growing_sets(&self) -> impl Iterator<Item = usize> {
        (0..self.sets.all().len()).filter(|set| {
            self.transactions.iter().any(|template| {
                let mut slots = template.slots.iter().enumerate();
                slots.any(|(index, slot)| slot.set == *set && template.is_new(index))
            })
        })
    }

    /// A description of each set and transaction, as a flat object.
    pub(super) fn json(&self) -> Value {
        let sets = self.sets.all().iter();
        let sets = sets.map(|set| (format!("set {}", set.name), json!(self.sets.describe(set))));
        let transactions = (self.transactions.iter())
            .map(|it| (format!("transaction {}", it.name), json!(it.describe(&self.sets))));
        sets.chain(transactions).collect()
    }
}

impl Template {
    /// Whether the keys of a slot cannot exist before the transaction.
    fn is_new(&self, slot: usize) -> bool {
        let slot = &self.slots[slot];
        slot.is_inserted || slot.parent.is_some_and(|parent| self.is_new(parent))
    }

    fn describe(&self, sets: &Sets) -> String {
        let named = |slots: &[usize]| {
            let name = |slot: &usize| match &self.slots[*slot] {
                Slot { name, count, .. } if count.max() == 1 => name.clone(),
                Slot { name, count, .. } => format!("{name} ({})", count.text()),
            };
            slots.iter().map(name).collect::<Vec<_>>().join(", ")
        };
        let steps = self.steps.iter().map(|step| match step {
            StepTemplate::Keys(kind, slots) => format!("{} {}", step_name(*kind), named(slots)),
            StepTemplate::Add(slots, amount) => format!("add {amount} to {}", named(slots)),
            StepTemplate::Scan { set, range, limit } => {
                let range = match range {
                    ScanRange::Whole => String::new(),
                    ScanRange::From(slot) => format!(" from {}", self.slots[*slot].name),
                    ScanRange::Within(slot) => format!(" within {}", self.slots[*slot].name),
                };
                format!("scan {}{range} ({})", sets.all()[*set].name, limit.text())
            }
        });
        let isolation = if self.is_serializable { ", serializable" } else { "" };
        format!("share {:.4}{isolation}: {}", self.share, steps.collect::<Vec<_>>().join("; "))
    }
}

/// The word for a step in a file.
pub(super) fn step_name(kind: Kind) -> &'static str {
    if kind == Kind::Update { "put" } else { kind.name() }
}
