//! `usage`: the largest prefixes, as `du` shows the largest folders.
//!
//! The stores send samples of their keys, from which this command guesses [`prefixes`]. It then
//! asks for the size of each. Further rounds sample only what the known prefixes leave, so that a
//! small prefix is found beside a large one.

mod prefixes;

use self::prefixes::{Prefix, Sample};
use super::{ClusterContext, say, warn};
use crate::cli::cluster::ClusterOutput;
use crate::cli::usage::UsageArguments;
use crate::commands::region::bound_for;
use pinion_client::{Cluster, Error, RegionInfo, Usage, UsageReport};
use pinion_console::printer::Output;
use pinion_console::table::Table;
use pinion_console::text::{Notation, after};
use serde_json::json;
use std::cmp::Reverse;
use std::io::{Write as _, stderr};
use std::ops::Range;
use std::process::ExitCode;

/// Rounds at most, and the samples of each.
const ROUNDS_MAX: usize = 4;
const SAMPLES: u64 = 4096;
/// Beside twice the rows, so many more prefixes are measured: samples rank them only roughly.
const SPARE_PREFIXES: usize = 64;

type KeyRange = Range<Vec<u8>>;

/// A prefix and its size.
struct Row {
    depth: u8,
    usage: Usage,
}

/// The calls of one command.
struct Survey<'a> {
    cluster: &'a Cluster,
    /// The keys of the command's prefix.
    root: KeyRange,
    /// The first answer that was not complete.
    incomplete: Option<UsageReport>,
}

impl ClusterContext {
    /// `keys` are the prefix, and the delimiter if there is one.
    pub(super) async fn usage(
        &self,
        arguments: &UsageArguments,
        keys: &[Vec<u8>],
    ) -> anyhow::Result<ExitCode> {
        let root = keys_of(&keys[0]);
        let mut survey = Survey { cluster: &self.cluster, root: root.clone(), incomplete: None };
        let total = survey.sum(vec![root]).await?;
        let rows = survey.largest(arguments, keys.get(1).map(Vec::as_slice), total.bytes).await?;
        let outermost = rows.iter().filter(|row| row.depth == 1).map(|row| &row.usage.range);
        let other = survey.sum(gaps(&survey.root, outermost.cloned().collect())).await?;
        self.print_usage(Notation::new(arguments.hex), &rows, &other, &total)?;
        let Some(report) = survey.incomplete else { return Ok(ExitCode::SUCCESS) };
        self.warn_of_missing(&report).await;
        Ok(ExitCode::FAILURE)
    }

    fn print_usage(
        &self,
        notation: Notation,
        rows: &[Row],
        other: &Usage,
        total: &Usage,
    ) -> anyhow::Result<()> {
        let prefixes = rows.iter().map(|row| ("prefix", row.depth, &row.usage));
        let other = (other.bytes > 0).then_some(("other", 1, other));
        let mut table = Table::new(&["size", "share", "keys", "kind", "prefix"]);
        for (row, depth, usage) in prefixes.chain(other).chain([("total", 0, total)]) {
            let prefix = &usage.range.start;
            if self.output == ClusterOutput::Json {
                say(&json!({
                    "row": row,
                    "prefix": (row == "prefix").then(|| notation.show(prefix)),
                    "depth": depth,
                    "bytes": usage.bytes,
                    "keys": usage.keys,
                    "transactional_bytes": usage.transactional_bytes,
                    "is_complete": usage.is_complete,
                }))?;
                continue;
            }
            let kind = match usage.transactional_bytes {
                _ if usage.bytes == 0 => "-",
                0 => "raw",
                bytes if bytes == usage.bytes => "txn",
                _ => "both",
            };
            let name = match row {
                "prefix" => "  ".repeat(usize::from(depth) - 1) + &notation.display(prefix),
                _ => format!("({row})"),
            };
            let percent = (usage.bytes.saturating_mul(100) + total.bytes / 2) / total.bytes.max(1);
            table.row(vec![
                format!("{}{}", if usage.is_complete { "" } else { ">" }, size(usage.bytes)),
                format!("{}%", percent.min(100)),
                usage.keys.to_string(),
                kind.to_owned(),
                name,
            ]);
        }
        match self.output {
            ClusterOutput::Json => Ok(()),
            ClusterOutput::Table => say(&table.text().trim_end()),
        }
    }

    async fn warn_of_missing(&self, report: &UsageReport) {
        let regions = self.briefly(self.cluster.regions()).await.unwrap_or_default();
        for Range { start, end } in &report.missing {
            let overlaps = |info: &&RegionInfo| {
                info.region.start < *end && (info.region.end.is_empty() || *start < info.region.end)
            };
            // A store knows only the regions of which it has a replica.
            let ids =
                regions.iter().filter(overlaps).map(|it| format!("region {}, ", it.region.id));
            let [start, end] = [start, end].map(|key| match key.len() {
                1 if matches!(key[0], b's' | b'y') => "the end".to_owned(),
                _ => bound_for(Output::Plain, key, ""),
            });
            let described = format!("{}the keys from {start} to {end}", ids.collect::<String>());
            // `warn` would escape the keys a second time.
            let _ = writeln!(stderr(), "pinion: warning: no replica has answered for {described}");
        }
        for store in &report.silent_stores {
            warn(&format!("store {store} does not answer"));
        }
    }
}

impl Survey<'_> {
    /// The largest prefixes, each before those that begin with it.
    async fn largest(
        &mut self,
        arguments: &UsageArguments,
        delimiter: Option<&[u8]>,
        total_bytes: u64,
    ) -> Result<Vec<Row>, Error> {
        let limit = usize::from(arguments.limit);
        let (mut unknown, mut unknown_bytes) = (vec![self.root.clone()], total_bytes);
        let (mut samples, mut known, mut rows) =
            (Vec::<Sample>::new(), Vec::<Vec<u8>>::new(), Vec::<Row>::new());
        for _ in 0..ROUNDS_MAX {
            if unknown_bytes == 0 {
                break;
            }
            let bytes = unknown_bytes.div_ceil(SAMPLES);
            samples.retain(|sample| !contains(&unknown, &sample.key));
            let keys = self.ask(unknown, bytes).await?.samples;
            samples.extend(keys.into_iter().map(|key| Sample { key, bytes }));
            samples.sort_by(|a, b| a.key.cmp(&b.key));
            let mut found = prefixes::find(&samples, &self.root.start, delimiter, arguments.depth);
            let has_more = found.len() > 2 * limit + SPARE_PREFIXES;
            found.sort_by_key(|prefix| Reverse(prefix.bytes));
            found.truncate(2 * limit + SPARE_PREFIXES);
            found.sort_by(|a, b| a.key.cmp(&b.key));
            if found.iter().map(|prefix| &prefix.key).eq(&known) {
                break;
            }
            known = found.iter().map(|prefix| prefix.key.clone()).collect();
            unknown = gaps(&self.root, innermost(&found));
            let ranges = known.iter().map(|key| keys_of(key)).chain(unknown.clone());
            let mut sizes = self.ask(ranges.collect(), 0).await?.ranges;
            unknown_bytes = sizes.split_off(found.len()).iter().map(|usage| usage.bytes).sum();
            let all = found.iter().zip(sizes).map(|(it, usage)| Row { depth: it.depth, usage });
            rows = all.filter(|row| row.usage.bytes > 0).collect();
            let larger = rows.iter().filter(|row| row.usage.bytes >= unknown_bytes).count();
            if has_more || larger >= limit || self.incomplete.is_some() {
                break;
            }
        }
        Ok(in_tree_order(rows, limit))
    }

    /// The size of some ranges together.
    async fn sum(&mut self, ranges: Vec<KeyRange>) -> Result<Usage, Error> {
        let mut sum = Usage::default();
        sum.is_complete = true;
        for usage in self.ask(ranges, 0).await?.ranges {
            sum.bytes += usage.bytes;
            sum.keys += usage.keys;
            sum.transactional_bytes += usage.transactional_bytes;
            sum.is_complete &= usage.is_complete;
        }
        Ok(sum)
    }

    async fn ask(
        &mut self,
        ranges: Vec<KeyRange>,
        sample_bytes: u64,
    ) -> Result<UsageReport, Error> {
        let report = self.cluster.usage_report(ranges, sample_bytes).await?;
        if self.incomplete.is_none() && !report.missing.is_empty() {
            self.incomplete = Some(report.clone());
        }
        Ok(report)
    }
}

fn keys_of(prefix: &[u8]) -> KeyRange {
    prefix.to_vec()..after(prefix).unwrap_or_default()
}

/// Whether one of some sorted ranges has a key.
fn contains(ranges: &[KeyRange], key: &[u8]) -> bool {
    let last = ranges[..ranges.partition_point(|range| *range.start <= *key)].last();
    last.is_some_and(|range| range.end.is_empty() || *key < *range.end)
}

/// The keys of those sorted prefixes that no other one begins with.
fn innermost(prefixes: &[Prefix]) -> Vec<KeyRange> {
    let is_innermost = |(index, prefix): &(usize, &Prefix)| {
        prefixes.get(index + 1).is_none_or(|next| !next.key.starts_with(&prefix.key))
    };
    prefixes.iter().enumerate().filter(is_innermost).map(|(_, it)| keys_of(&it.key)).collect()
}

/// What is left of `all` without some of its parts, which do not overlap.
fn gaps(all: &KeyRange, mut parts: Vec<KeyRange>) -> Vec<KeyRange> {
    parts.sort_by(|a, b| a.start.cmp(&b.start));
    let (mut gaps, mut start) = (Vec::new(), all.start.clone());
    for part in parts {
        if start < part.start {
            gaps.push(start..part.start);
        }
        if part.end == all.end {
            return gaps;
        }
        start = part.end;
    }
    gaps.push(start..all.end.clone());
    gaps
}

/// Keeps the largest of some rows that are sorted by key. Each comes before those within it, and
/// after its larger siblings.
fn in_tree_order(rows: Vec<Row>, limit: usize) -> Vec<Row> {
    let (mut path, mut placed) = (Vec::<(Reverse<u64>, Vec<u8>)>::new(), Vec::new());
    for row in rows {
        let key = &row.usage.range.start;
        path.retain(|(_, outer)| key.starts_with(outer));
        // Rounding can make a prefix larger than the one around it, which must still be kept first.
        let bytes = path.last().map_or(row.usage.bytes, |(outer, _)| outer.0.min(row.usage.bytes));
        path.push((Reverse(bytes), key.clone()));
        placed.push((Reverse(bytes), path.clone(), row));
    }
    placed.sort_by_key(|(bytes, ..)| *bytes);
    placed.truncate(limit);
    placed.sort_by(|a, b| a.1.cmp(&b.1));
    placed.into_iter().map(|(.., row)| row).collect()
}

/// A size as `du -h` writes it, and as options take it.
fn size(bytes: u64) -> String {
    let units = [(40, 'T'), (30, 'G'), (20, 'M'), (10, 'K')];
    let Some((shift, unit)) = units.into_iter().find(|(shift, _)| bytes >> shift > 0) else {
        return bytes.to_string();
    };
    let tenths = (u128::from(bytes) * 10 + (1 << (shift - 1))) >> shift;
    format!("{}.{}{unit}", tenths / 10, tenths % 10)
}
