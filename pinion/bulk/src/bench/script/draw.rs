//! Draws the transactions of a script.

use super::sets::inserted_id;
use super::{Drawn, ScanRange, Script, Slot, Step, StepTemplate, Template};
use crate::bench::chooser::Chooser;
use crate::bench::keys::Keys;
use crate::bench::length;
use crate::bench::plan::Plan;
use crate::bench::random::Random;
use crate::bench::request::Values;
use crate::bench::shape::Kind;
use crate::bench::share::Share;
use pinion_console::text::after;
use std::collections::BTreeSet;
use std::sync::Arc;

/// One thread's source of transactions.
pub(in crate::bench) struct Drawer {
    script: Arc<Script>,
    keys: Keys,
    /// One for each set.
    choosers: Vec<Chooser>,
    run_id: u64,
    share: Share,
    /// The keys that this thread has inserted.
    inserts: u64,
}

/// For each slot, the ids of its keys, each with those of its parents before it.
type Filled = Vec<Vec<String>>;
/// The records that a transaction has drawn, each as its set, its parent's slot and its number.
type Taken = BTreeSet<(usize, Option<usize>, u64)>;

impl Drawer {
    pub(in crate::bench) fn new(script: Arc<Script>, plan: &Plan, share: Share) -> Self {
        let sets = script.sets.all().iter();
        let choosers =
            sets.map(|set| Chooser::new(set.choice, set.records, plan.options.seed, share));
        let choosers = choosers.collect();
        Self { script, keys: plan.keys.clone(), choosers, run_id: plan.run_id, share, inserts: 0 }
    }

    pub(in crate::bench) fn draw(&mut self, random: &mut Random, values: &mut Values) -> Drawn {
        let script = self.script.clone();
        let mut fraction = random.fraction();
        let index = script.transactions.iter().position(|template| {
            fraction -= template.share;
            fraction < 0.0
        });
        let index = index.unwrap_or(0);
        let template = &script.transactions[index];
        let filled = self.fill(&template.slots, random);
        let steps = template.steps.iter();
        let steps = steps.map(|step| self.step(step, template, &filled, random, values)).collect();
        Drawn { index, is_serializable: template.is_serializable, steps }
    }

    fn fill(&mut self, slots: &[Slot], random: &mut Random) -> Filled {
        let mut filled = Filled::with_capacity(slots.len());
        let mut taken = Taken::new();
        for slot in slots {
            let parent = slot.parent.map_or_default(|parent| format!("{}/", filled[parent][0]));
            let ids = (0..slot.count.draw(random)).map(|_| {
                let id = if slot.is_inserted {
                    self.new_id()
                } else {
                    self.drawn_id(slot, &mut taken, random)
                };
                format!("{parent}{id}")
            });
            filled.push(ids.collect());
        }
        filled
    }

    fn new_id(&mut self) -> String {
        self.inserts += 1;
        inserted_id(self.run_id, self.share.item(self.inserts))
    }

    /// Draws a record. If the transaction has it already, the next free one is taken. The file's
    /// reader has made sure that there is one.
    fn drawn_id(&mut self, slot: &Slot, taken: &mut Taken, random: &mut Random) -> String {
        let set = &self.script.sets.all()[slot.set];
        let mut number = self.choosers[slot.set].next(random);
        while !taken.insert((slot.set, slot.parent, number)) {
            number = (number + 1) % set.records;
        }
        set.id(number)
    }

    fn step(
        &self,
        step: &StepTemplate,
        template: &Template,
        filled: &Filled,
        random: &mut Random,
        values: &mut Values,
    ) -> Step {
        let (slots, mut step) = match step {
            StepTemplate::Keys(kind, slots) => (slots, Step::new(*kind)),
            StepTemplate::Add(slots, amount) => {
                (slots, Step { amount: *amount, ..Step::new(Kind::Add) })
            }
            StepTemplate::Scan { set, range, limit } => {
                return self.scan(*set, range, limit.draw(random), filled);
            }
        };
        for &slot in slots {
            let index = template.slots[slot].set;
            let set = &self.script.sets.all()[index];
            for ids in &filled[slot] {
                step.keys.push(self.key(index, ids));
                match step.kind {
                    Kind::Update | Kind::Insert => step.values.push(set.value(values, random)),
                    Kind::Read | Kind::Lock => {
                        step.may_exist.push(!template.is_new(slot));
                        step.read_bytes += set.value_size.min();
                    }
                    _ => {}
                }
            }
        }
        step
    }

    fn scan(&self, set: usize, range: &ScanRange, limit: u64, filled: &Filled) -> Step {
        let prefix = match range {
            ScanRange::Within(parent) => self.key(set, &format!("{}/", filled[*parent][0])),
            ScanRange::Whole | ScanRange::From(_) => self.key(set, ""),
        };
        let end = after(&prefix).unwrap_or_default();
        let start = if let ScanRange::From(slot) = range {
            self.key(set, &filled[*slot][0])
        } else {
            prefix
        };
        let read_bytes = limit.saturating_mul(self.script.sets.all()[set].value_size.min());
        Step { keys: vec![start], end, limit: length(limit), read_bytes, ..Step::new(Kind::Scan) }
    }

    fn key(&self, set: usize, ids: &str) -> Vec<u8> {
        self.keys.with_prefix((self.script.sets.prefix_of(set) + ids).as_bytes())
    }
}
