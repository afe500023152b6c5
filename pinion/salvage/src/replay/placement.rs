//! Finds the sequence at which a section of a log begins.
//!
//! A flush at either end of the section gives it exactly. Otherwise the entries before the section
//! are lost, and a table may be older or newer than its writes. The tables are then searched for
//! the values that the section has put: a table that has them also has their sequences.

use super::tree_key;
use crate::plan::Plan;
use crate::ranges::only;
use crate::writes::{Section, Step};
use bytes::Bytes;
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_engine::salvage::Span;
use pinion_engine::table::SEQUENCE_MAX;
use pinion_shard::records::command::Command;
use std::collections::BTreeMap;

/// No tree reaches this sequence.
const AFTER_ALL_TABLES: u64 = SEQUENCE_MAX / 2;

pub(super) struct Placement {
    /// The lowest sequence that the last write before the section can have.
    pub(super) after: u64,
    /// By how much that sequence may be higher.
    pub(super) slack: u64,
    /// Whether nothing shows if the section or a table is newer.
    pub(super) is_guess: bool,
}

/// What the tables show of a section.
enum Evidence {
    /// They have all of it. It begins after this sequence, or later if swaps were refused.
    Flushed(u64),
    /// They lack at least its end.
    Unflushed,
    Nothing,
}

/// The last put of a key in a section, and the key's newest version in the tables.
struct Sample {
    /// The number of the put among the section's writes, from 1.
    number: u64,
    /// The version's sequence, and whether it has the put's value.
    found: Option<(u64, bool)>,
}

/// `previous` is the sequence of the region's last write before the hole, and `highest` the highest
/// one in its tables.
pub(super) fn place(
    section: &Section,
    plan: &Plan,
    previous: u64,
    highest: u64,
) -> anyhow::Result<Placement> {
    let within = |after, slack| Ok(Placement { after, slack, is_guess: false });
    if section.begins_at_floor {
        return within(section.floor, 0);
    }
    let floor = section.floor.max(previous);
    let top = section.ceiling.unwrap_or(highest);
    if section.ends_at_ceiling {
        return within(top.saturating_sub(count(section)).max(floor), swaps(section));
    }
    let evidence =
        if top > floor { search(section, plan, floor, top)? } else { Evidence::Unflushed };
    match evidence {
        Evidence::Flushed(after) => within(after.max(floor), swaps(section)),
        // These writes only fill in for lost tables, and must not hide what the others have.
        _ if section.ceiling.is_some() => within(floor, top.saturating_sub(floor)),
        _ if section.is_last => within(AFTER_ALL_TABLES, 0),
        Evidence::Unflushed => within(floor.max(top), 0),
        Evidence::Nothing => Ok(Placement { after: top, slack: 0, is_guess: true }),
    }
}

fn count(section: &Section) -> u64 {
    section.steps.iter().map(Step::count).sum()
}

/// The sequences of a section are uncertain by this number, because a refused swap takes none.
fn swaps(section: &Section) -> u64 {
    let is_swap = |step: &&Step| matches!(step.command, Command::CompareAndSwap(_));
    section.steps.iter().filter(is_swap).count() as u64
}

fn search(section: &Section, plan: &Plan, floor: u64, top: u64) -> anyhow::Result<Evidence> {
    let mut samples = Vec::new();
    for (key, (number, value)) in last_puts(section)? {
        let newest = plan.sources.read(only(&key)).next_key()?;
        let newest = newest.filter(|newest| newest.rank >= Span::rank(0, None));
        let found = newest.map(|it| (it.rank & SEQUENCE_MAX, it.value.as_ref() == Some(&value)));
        // Where a table is lost, an older version shows nothing.
        if found.is_some_and(|(_, is_same)| is_same) || !plan.lost.contains(&key) {
            samples.push(Sample { number, found });
        }
    }
    let extent = Extent { count: count(section), slack: swaps(section), floor, top };
    // One equal value may be an earlier put of it. That is likelier than a loss that has no sign.
    Ok(extent.judge(&samples, if section.is_last { 2 } else { 1 }))
}

/// The number of each key's last put within the section, and its value.
fn last_puts(section: &Section) -> anyhow::Result<BTreeMap<Vec<u8>, (u64, Bytes)>> {
    let mut puts = BTreeMap::new();
    let mut number = 0;
    for step in &section.steps {
        let Command::Write(batch) = &step.command else {
            number += 1;
            continue;
        };
        for operation in &WriteBatch::decode(batch)? {
            number += 1;
            match operation {
                Operation::Put { family, key, value } => {
                    puts.insert(tree_key(family, key), (number, batch.slice_ref(value)));
                }
                Operation::Delete { family, key } => drop(puts.remove(&tree_key(family, key))),
                Operation::DeleteRange { .. } => {}
            }
        }
    }
    Ok(puts)
}

/// The writes of a section, and the sequences between which the tables may have them.
struct Extent {
    count: u64,
    slack: u64,
    floor: u64,
    top: u64,
}

impl Extent {
    fn judge(&self, samples: &[Sample], matches_min: usize) -> Evidence {
        let start = |sample: &Sample| match sample.found {
            Some((sequence, true)) if sequence > self.floor => {
                Some(sequence.saturating_sub(sample.number))
            }
            _ => None,
        };
        let matches = samples.iter().filter_map(|sample| Some((sample.number, start(sample)?)));
        let Some((_, after)) = matches.max() else {
            let is_older = |it: &&Sample| it.found.is_none_or(|(at, _)| at <= self.floor);
            let is_unflushed = samples.iter().filter(is_older).count() * 2 > samples.len();
            return if is_unflushed { Evidence::Unflushed } else { Evidence::Nothing };
        };
        // A table that has a put cannot have an earlier version as the key's newest one.
        let is_refuted = samples.iter().any(|Sample { number, found }| {
            found
                .is_some_and(|(at, is_same)| at + self.slack < after + number + u64::from(!is_same))
        });
        let agreeing =
            samples.iter().filter_map(start).filter(|it| it.abs_diff(after) <= self.slack);
        if is_refuted || after + self.count > self.top + self.slack {
            Evidence::Unflushed
        } else if agreeing.count() < matches_min {
            Evidence::Nothing
        } else {
            Evidence::Flushed(after)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges three puts after a hole. The tables have the sequences through 200, and those through
    /// 100 are known to be earlier.
    fn judge(found: [Option<(u64, bool)>; 3], matches_min: usize) -> String {
        let samples: Vec<_> =
            (1..).zip(found).map(|(number, found)| Sample { number, found }).collect();
        match (Extent { count: 3, slack: 0, floor: 100, top: 200 }).judge(&samples, matches_min) {
            Evidence::Flushed(after) => format!("after {after}"),
            Evidence::Unflushed => "unflushed".to_owned(),
            Evidence::Nothing => "unknown".to_owned(),
        }
    }

    #[test]
    fn a_table_with_the_values_of_a_section_gives_its_sequences() {
        assert_eq!(
            judge([Some((151, true)), Some((190, false)), Some((153, true))], 2),
            "after 150"
        );
        assert_eq!(judge([None, Some((152, true)), Some((190, false))], 1), "after 150");
    }

    #[test]
    fn a_section_is_unflushed_if_the_tables_lack_its_end() {
        assert_eq!(judge([Some((199, true)), Some((200, true)), None], 1), "unflushed");
        assert_eq!(judge([None, Some((50, false)), Some((150, false))], 1), "unflushed");
    }

    #[test]
    fn a_value_that_was_put_before_does_not_place_a_section() {
        assert_eq!(judge([Some((120, false)), None, Some((153, true))], 1), "unflushed");
        assert_eq!(judge([Some((190, false)), None, Some((153, true))], 2), "unknown");
        assert_eq!(judge([Some((190, false)); 3], 1), "unknown");
    }
}
