//! Commits, retries and aborts for each kind of transactions that a workload's file describes.

#![expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]

use super::{Attribution, FOOTNOTE, short_count};
use pinion_console::table::Table;
use pinion_console::text;
use pinion_types::cold_sort::{ColdCollect as _, ColdSort as _};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The field of a summary, or of one of its steps, that has these counts.
pub(crate) const TRANSACTIONS: &str = "transactions";
const LATENCIES: [&str; 2] = ["p50", "p99"];

/// How the transactions of one kind have ended.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct TransactionCounts {
    pub(crate) commits: u64,
    /// The tries beyond each transaction's first, however it ended.
    pub(crate) retries: u64,
    /// Transactions that were given up, and have changed nothing.
    pub(crate) aborts: u64,
    /// Transactions of which the client could not learn whether they committed.
    pub(crate) unknown: u64,
}

/// The counts by name. It is empty for other workloads.
#[derive(Clone, Default)]
pub(crate) struct Transactions(BTreeMap<String, TransactionCounts>);

/// A table for a terminal, in which the rows of one kind stand together.
pub(crate) struct TransactionTable {
    /// The heading of the column that tells the rows of one kind apart.
    heading: Option<&'static str>,
    rows: Vec<Vec<String>>,
}

impl TransactionCounts {
    pub(crate) fn add(&mut self, other: Self) {
        self.commits = self.commits.saturating_add(other.commits);
        self.retries = self.retries.saturating_add(other.retries);
        self.aborts = self.aborts.saturating_add(other.aborts);
        self.unknown = self.unknown.saturating_add(other.unknown);
    }

    fn retries_per_commit(self) -> Option<f64> {
        (self.commits > 0).then(|| self.retries as f64 / self.commits as f64)
    }
}

impl Transactions {
    /// The counts in a summary, or in one of its steps.
    pub(super) fn of(summary: &Value) -> Self {
        Self(BTreeMap::deserialize(&summary[TRANSACTIONS]).unwrap_or_default())
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (name, counts) in &other.0 {
            self.0.entry(name.clone()).or_default().add(*counts);
        }
    }

    /// An object by name, or null if there are no transactions.
    pub(crate) fn json(&self) -> Value {
        let kinds = self.0.iter().map(|(name, counts)| {
            let mut fields = json!(counts);
            fields["retries_per_commit"] = counts.retries_per_commit().into();
            (name, fields)
        });
        if self.0.is_empty() { Value::Null } else { kinds.collect() }
    }
}

impl FromIterator<(String, TransactionCounts)> for Transactions {
    fn from_iter<I: IntoIterator<Item = (String, TransactionCounts)>>(kinds: I) -> Self {
        Self(kinds.into_iter().cold_collect())
    }
}

impl TransactionTable {
    pub(crate) fn new(heading: Option<&'static str>) -> Self {
        Self { heading, rows: Vec::new() }
    }

    /// Adds a row for each kind. `label` goes under the heading, and `times` gives a kind's calls.
    pub(crate) fn add(
        &mut self,
        label: &str,
        transactions: &Transactions,
        times: impl Fn(&str) -> Attribution,
    ) {
        for (name, counts) in &transactions.0 {
            let times = times(name);
            let mut row = vec![text::name(name)];
            row.extend(self.heading.map(|_| text::name(label)));
            row.push(short_count(counts.commits as f64));
            row.extend(LATENCIES.map(|name| times.cell(name)));
            row.push(short_count(counts.retries as f64));
            row.push(counts.retries_per_commit().map_or("-".to_owned(), |it| format!("{it:.2}")));
            row.push(short_count(counts.aborts as f64));
            self.rows.push(row);
        }
    }

    /// The lines of the table, if it has rows.
    pub(crate) fn text(mut self) -> Option<String> {
        self.rows.first()?;
        let counts = ["retries", "per commit", "aborts"];
        let headings =
            [&["transaction"], self.heading.as_slice(), &["commits"], &LATENCIES, &counts];
        let mut table = Table::new(&headings.concat());
        self.rows.cold_sort_by_key(|row| row[0].clone());
        let has_marks = self.rows.iter().flatten().any(|cell| cell.starts_with('*'));
        self.rows.into_iter().for_each(|row| table.row(row));
        Some(if has_marks { format!("{}{FOOTNOTE}\n", table.text()) } else { table.text() })
    }
}
