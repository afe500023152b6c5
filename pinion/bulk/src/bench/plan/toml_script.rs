//! Reads the sets and transactions of a TOML file. docs/workloads.md lists their properties.

mod entry;
mod steps;
#[cfg(test)]
mod tests;

use super::Described;
use super::toml_file::{self, Source};
use crate::bench::Interface;
use crate::bench::amounts::fractions;
use crate::bench::script::{Script, Set, Sets, StepTemplate, Template};
use crate::reports::{ALL, FAILED};
use anyhow::Context as _;
use entry::Entry;
use std::iter::successors;
use steps::StepReader;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Sets, and kinds of transactions, at most. Each kind takes histograms of 250 KB on each thread.
const NAMES_MAX: usize = 64;
const NAME_CHARS_MAX: usize = 40;
/// Levels of sets within each other at most.
const LEVELS_MAX: usize = 8;
/// Records of all sets together at most.
const RECORDS_MAX: u64 = 1_000_000_000_000;
/// The rows that a report has beside those of the transactions.
const RESERVED: [&str; 3] = [ALL, FAILED, "lateness"];

pub(super) fn parse(source: Source<'_>, interface: Interface) -> anyhow::Result<Described> {
    let root = DeTable::parse(source.text).map_err(|error| source.malformed(&error))?;
    let root = Spanned::new(root.span(), DeValue::Table(root.into_inner()));
    let root = Entry::root(source, &root);
    let mut file = Described::default();
    for entry in root.fields()? {
        match entry.name {
            "sets" | "transactions" => {}
            "name" | "compressibility" => set_property(&mut file, entry)?,
            "mix" => return Err(entry.error("a file has either a mix or transactions")),
            _ => {
                return Err(entry.error(
                    "a file with transactions has only name, compressibility, sets and \
                     transactions here; sizes and distributions belong to each set",
                ));
            }
        }
    }
    let part = |name: &str, other: &str| {
        let lacking = format!("the file also needs [{name}.NAME]");
        root.field(name).ok_or_else(|| root.field(other).unwrap_or(root).error(lacking))
    };
    let set_entries = named(part("sets", "transactions")?)?;
    let all_transactions = part("transactions", "sets")?;
    all_transactions.check(interface == Interface::Txn, "they need `pinion bench txn`")?;
    let mut sets = Vec::new();
    for entry in &set_entries {
        sets.push(read_set(*entry, &set_entries, &mut file)?);
    }
    check_levels(&sets, &set_entries)?;
    let transactions = read_transactions(all_transactions, &sets)?;
    for (index, (set, entry)) in sets.iter_mut().zip(&set_entries).enumerate() {
        set.has_counters = transactions.iter().any(|template| adds_to(template, index));
        if let Some(size) = entry.field("value_size") {
            size.check(!set.has_counters, "a step adds to this set, so its values are numbers")?;
        }
    }
    let sets = Sets::new(sets);
    let too_many = format!("together they have more than {RECORDS_MAX} records");
    part("sets", "transactions")?.check(sets.records() <= RECORDS_MAX, too_many)?;
    file.script = Some(Script { sets, transactions });
    Ok(file)
}

/// Reads a property that a file with a mix has too.
fn set_property(file: &mut Described, entry: Entry<'_>) -> anyhow::Result<()> {
    entry.read(|value| toml_file::set(file, entry.name, value, &entry.location()))
}

/// The sets or the transactions. A name becomes part of keys, of file names, of the tags of the
/// latency log and of `--fail-if`, so it has no character that means something there.
fn named(all: Entry<'_>) -> anyhow::Result<Vec<Entry<'_>>> {
    let entries = all.fields()?;
    let count = format!("write 1 to {NAMES_MAX} of them, as [{}.NAME]", all.name);
    all.check((1..=NAMES_MAX).contains(&entries.len()), count)?;
    for (index, entry) in entries.iter().enumerate() {
        let name = entry.name;
        let is_plain = name.starts_with(char::is_alphanumeric)
            && name.chars().all(|it| it.is_alphanumeric() || it == '-' || it == '_')
            && name.chars().count() <= NAME_CHARS_MAX;
        let rule = format!(
            "a name has up to {NAME_CHARS_MAX} letters, digits, `-` and `_`, and begins with a \
             letter or a digit"
        );
        entry.check(is_plain, rule)?;
        let is_twin = |other: &Entry<'_>| other.name.to_lowercase() == name.to_lowercase();
        entry.check(!entries[..index].iter().any(is_twin), "another name differs only in case")?;
    }
    Ok(entries)
}

fn read_set(set: Entry<'_>, all: &[Entry<'_>], file: &mut Described) -> anyhow::Result<Set> {
    let mut own = Described { largest: file.largest.clone(), ..Described::default() };
    let mut parent = None;
    // They come in the order of their names, so `distribution` precedes its parameters.
    for entry in set.fields()? {
        match entry.name {
            "records" if entry.read(|value| Ok(toml_file::spelled(value) == "0"))? => {
                own.records = Some(0);
            }
            "records" | "value_size" | "distribution" | "zipf" | "hot_records"
            | "hot_operations" => {
                set_property(&mut own, entry)?;
                entry.check(!own.shape.prefers_latest, "a set cannot have \"latest\"")?;
            }
            "within" => {
                let names = all.iter().map(|set| set.name);
                parent = Some(entry.read(|value| {
                    find_set(names, value.as_str().context("write the name of a set in quotes")?)
                })?);
            }
            _ => {
                return Err(entry.error(
                    "unknown in a set, which has records, within, value_size, distribution, zipf, \
                     hot_records and hot_operations",
                ));
            }
        }
    }
    file.largest = own.largest;
    Ok(Set {
        name: set.name.to_owned(),
        parent,
        records: own.records.ok_or_else(|| set.error("a set needs `records`"))?,
        choice: own.shape.choice,
        value_size: own.shape.value_size,
        has_counters: false,
    })
}

/// The position of a name among those of the sets.
fn find_set<'a>(names: impl Iterator<Item = &'a str>, name: &str) -> anyhow::Result<usize> {
    let names: Vec<_> = names.collect();
    names.iter().position(|other| *other == name).with_context(|| {
        let name = pinion_console::text::excerpt(name.as_bytes());
        format!("there is no set {name}; the sets are {}", names.join(", "))
    })
}

fn check_levels(sets: &[Set], entries: &[Entry<'_>]) -> anyhow::Result<()> {
    for (set, entry) in sets.iter().zip(entries) {
        let mut parents = successors(set.parent, |parent| sets[*parent].parent);
        let rule =
            format!("sets lie within each other in a circle, or in over {LEVELS_MAX} levels");
        entry
            .field("within")
            .unwrap_or(*entry)
            .check(parents.nth(LEVELS_MAX - 1).is_none(), rule)?;
    }
    Ok(())
}

fn read_transactions(all: Entry<'_>, sets: &[Set]) -> anyhow::Result<Vec<Template>> {
    let entries = named(all)?;
    let mut shares = Vec::new();
    for transaction in &entries {
        let template = read_transaction(*transaction, sets)?;
        let share = match transaction.field("share") {
            Some(share) => share.read(|value| toml_file::number(value, 100.0))?,
            None if entries.len() == 1 => 1.0,
            None => return Err(transaction.error("each of several transactions needs a `share`")),
        };
        shares.push((template, share));
    }
    let shares = fractions(shares).map_err(|error| all.error(error))?;
    Ok(shares.into_iter().map(|(template, share)| Template { share, ..template }).collect())
}

/// Reads all of a transaction but its share.
fn read_transaction(transaction: Entry<'_>, sets: &[Set]) -> anyhow::Result<Template> {
    let is_reserved = RESERVED.contains(&&*transaction.name.to_lowercase());
    transaction.check(!is_reserved, "the report has a row of this name; choose another")?;
    let mut reader = StepReader::new(sets);
    let mut is_serializable = false;
    for entry in transaction.fields()? {
        match entry.name {
            "share" => {}
            "serializable" => {
                is_serializable = entry.read(|it| it.as_bool().context("write true or false"))?;
            }
            "steps" => entry.items()?.into_iter().try_for_each(|step| reader.read(step))?,
            _ => {
                let known = "unknown in a transaction, which has share, serializable and steps";
                return Err(entry.error(known));
            }
        }
    }
    let (slots, steps) = reader.finish()?;
    transaction.check(!steps.is_empty(), "a transaction needs `steps`")?;
    Ok(Template { name: transaction.name.to_owned(), share: 0.0, is_serializable, slots, steps })
}

fn adds_to(template: &Template, set: usize) -> bool {
    template.steps.iter().any(|step| match step {
        StepTemplate::Add(slots, _) => slots.iter().any(|slot| template.slots[*slot].set == set),
        _ => false,
    })
}
