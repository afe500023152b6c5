//! Damaged tables and lost keys, as text and as JSON.

use super::tables::{Findings, Keys, Outcome, Replica, lost_keys};
use crate::commands::region::bound_for;
use pinion_capnp::admin::TableDamage;
use pinion_client::{ColumnFamily, RegionId, Zone};
use pinion_console::printer::Output;
use pinion_console::table::Table;
use pinion_console::text::{bound, name};
use pinion_types::{Region, memcomparable};
use serde_json::{Value, json};
use std::io::Write as _;

/// A range as users know it.
struct UserKeys {
    /// Stored keys, `[start, end)`.
    start: Vec<u8>,
    end: Vec<u8>,
    /// What the range has of these keys.
    content: &'static str,
}

impl UserKeys {
    fn of(keys: &Keys) -> Option<Self> {
        let (&byte, start) = keys.start.split_first().filter(|_| !keys.is_empty())?;
        let end = keys.end.strip_prefix(&[byte]).unwrap_or_default();
        let family = ColumnFamily::from_byte(byte)?;
        let is_txn = start.first() == Some(&Zone::Transactional.prefix());
        let content = match (family, is_txn) {
            (ColumnFamily::Write, true) | (ColumnFamily::Default, false) => "values",
            (ColumnFamily::Default, true) => "large values and past versions",
            (ColumnFamily::Lock, true) => "locks and outcomes",
            (ColumnFamily::Lock, false) => "values of the family lock",
            (ColumnFamily::Write, false) => "values of the family write",
        };
        // Only a newest version is the last record of its key.
        let (start, end) = match is_txn {
            true => (rounded(start, family == ColumnFamily::Write), rounded(end, true)),
            false => (start.to_vec(), end.to_vec()),
        };
        Some(Self { start, end, content })
    }

    /// The keys of a stopped region. Nothing says which of them a damaged entry has written.
    fn of_region(region: &Region) -> Self {
        let content = "damaged or missing writes";
        Self { start: region.start.clone(), end: region.end.clone(), content }
    }

    fn text(&self) -> String {
        let start = bound_for(Output::Plain, &self.start, "-");
        format!("the {} from {start} to {}", self.content, bound_for(Output::Plain, &self.end, "+"))
    }

    fn json(&self, region: RegionId) -> Value {
        let (start, end) = (bound(&self.start, "-"), bound(&self.end, "+"));
        json!({"start": start, "end": end, "content": self.content, "region": region.0})
    }
}

/// Moves a bound that lies among the records of a transactional key to that key, or to the next.
fn rounded(stored: &[u8], is_up: bool) -> Vec<u8> {
    let Some((zone, encoded)) = stored.split_first() else { return Vec::new() };
    let len = memcomparable::encoded_len(encoded).filter(|len| *len < encoded.len());
    let Some(mut key) = len.and_then(|len| memcomparable::decode(&encoded[..len])) else {
        return stored.to_vec();
    };
    key.extend(is_up.then_some(0));
    [vec![*zone], memcomparable::encode(&key)].concat()
}

fn parts(findings: &Findings) -> impl Iterator<Item = (&Replica, &TableDamage)> {
    let replicas = findings.damaged.values().flatten();
    replicas.flat_map(|replica| replica.state.damage.iter().map(move |damage| (replica, damage)))
}

fn lost(findings: &Findings) -> Vec<(RegionId, Keys)> {
    let of = |(id, replicas): (&RegionId, &Vec<Replica>)| {
        lost_keys(replicas).into_iter().map(|keys| (*id, keys)).collect::<Vec<_>>()
    };
    findings.damaged.iter().flat_map(of).collect()
}

fn ranges_json(ranges: &[(RegionId, Keys)]) -> impl Iterator<Item = Value> {
    ranges.iter().filter_map(|(id, keys)| Some(UserKeys::of(keys)?.json(*id)))
}

fn ranges_text(ranges: &[(RegionId, Keys)]) -> impl Iterator<Item = String> {
    ranges.iter().filter_map(|(_, keys)| UserKeys::of(keys)).map(|keys| keys.text())
}

/// Adds the findings to the command's JSON.
pub(super) fn add_findings(to: &mut Value, findings: &Findings) {
    let part = |(replica, damage): (&Replica, &TableDamage)| {
        json!({
            "store": replica.store.0,
            "region": replica.info.region.id.0,
            "file": damage.file,
            "offset": damage.offset,
            "what": damage.what,
            "keys": UserKeys::of(&damage.keys).map(|keys| keys.json(replica.info.region.id)),
        })
    };
    to["damaged_blocks"] = parts(findings).map(part).collect();
    to["keys_without_copy"] = ranges_json(&lost(findings)).collect();
    to["stores_not_checked"] = findings.unread.keys().map(|store| store.0).collect();
}

/// The findings for people.
pub(super) fn findings_lines(findings: &Findings) -> Vec<String> {
    let mut lines = Vec::new();
    for (store, error) in &findings.unread {
        lines.push(format!("store {store} has failed its check: {}", name(&error.to_string())));
    }
    if findings.damaged.is_empty() {
        return lines;
    }
    let mut table = Table::new(&["store", "region", "file", "offset", "damage", "keys"]);
    for (replica, damage) in parts(findings) {
        table.row(vec![
            replica.store.to_string(),
            replica.info.region.id.to_string(),
            name(&damage.file),
            damage.offset.to_string(),
            name(&damage.what),
            UserKeys::of(&damage.keys).map_or("none".to_owned(), |keys| keys.text()),
        ]);
    }
    lines.push(format!("tables   these blocks are damaged:\n{}", table.text().trim_end()));
    let lost = lost(findings);
    lines.extend(ranges_text(&lost).map(|it| format!("no store that was checked has all of {it}")));
    lines.push(match findings.absent.first() {
        _ if lost.is_empty() => "\nNothing was changed. No key is lost. To replace the damaged \
                                 tables:\n  pinion cluster recover --damaged --yes"
            .to_owned(),
        Some(store) => format!(
            "\nNothing was changed. Store {store} does not answer, and may have a copy: start it."
        ),
        None => "\nNothing was changed. If you have copies of these files, restore them and \
                 restart. To go on without the damaged keys:\n  pinion cluster recover --damaged \
                 --yes"
            .to_owned(),
    });
    lines
}

/// Names a range on standard error before it is given up.
pub(super) fn warn_of_loss(keys: &Keys) {
    if let Some(keys) = UserKeys::of(keys) {
        // A closed standard error must not fail the command.
        let _ = writeln!(std::io::stderr(), "pinion: giving up {}", keys.text());
    }
}

/// Names the keys of a stopped region on standard error before it goes on.
pub(super) fn warn_of_region(region: &Region) {
    // A closed standard error must not fail the command.
    let _ = writeln!(std::io::stderr(), "pinion: giving up {}", region_text(region));
}

fn region_text(region: &Region) -> String {
    format!("{} (region {})", UserKeys::of_region(region).text(), region.id)
}

/// Adds the outcome to the command's JSON.
pub(super) fn add_outcome(to: &mut Value, outcome: &Outcome) {
    let replaced = outcome.replaced.iter();
    to["replaced_tables"] =
        replaced.map(|(store, file)| json!({"store": store.0, "file": file})).collect();
    let continued = outcome.continued.iter().map(|it| UserKeys::of_region(it).json(it.id));
    to["keys_given_up"] = ranges_json(&outcome.lost).chain(continued).collect();
}

/// The outcome for people.
pub(super) fn outcome_lines(outcome: &Outcome) -> Vec<String> {
    let replaced = outcome.replaced.iter();
    let mut lines: Vec<_> = replaced
        .map(|(store, file)| format!("store {store} has replaced {}", name(file)))
        .collect();
    lines.extend(ranges_text(&outcome.lost).map(|keys| format!("given up: {keys}")));
    lines.extend(outcome.continued.iter().map(|it| format!("given up: {}", region_text(it))));
    if !outcome.lost.is_empty() || !outcome.continued.is_empty() {
        lines.push(
            "Later writes of these keys are kept. Transactions on them may be applied in part, and \
             their watches have ended. Run `pinion backup create --fresh`, and keep the earlier \
             backups: they may have the lost keys."
                .to_owned(),
        );
    } else if !outcome.replaced.is_empty() {
        lines.push("this run has given up no key".to_owned());
    }
    lines
}
