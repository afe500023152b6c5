//! Rules for ranges of keys.

use super::labels::written;
use super::{ClusterContext, say};
use crate::cli::cluster::{ClusterOutput, RuleChange};
use crate::commands::region::bound_for;
use anyhow::Context as _;
use pinion_client::{ChangeRules, Error, Refusal, Rule, RuleOptions, UnmetRule};
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::printer::Output;
use pinion_console::table::Table;
use pinion_console::text;
use pinion_console::text::{Notation, after, bound};
use pinion_types::key::Zone;
use serde_json::{Value, json};

impl ClusterContext {
    /// Prints the rules, or changes one.
    pub(super) async fn rules(&self, change: Option<&RuleChange>) -> anyhow::Result<()> {
        let wished = change.map_or(Ok(ChangeRules::None), wished_rules)?;
        let rules = self.cluster.rules(wished).await?;
        if let Some(RuleChange::Set { name, prefix, raw, txn, hex, no_split_by_load, .. }) = change
        {
            let options = RuleOptions::new(name).split_by_load(!no_split_by_load);
            self.cluster
                .rule_options(options)
                .await
                .context("the rule is set, but not its options")?;
            let prefix = Notation::new(*hex).argument(prefix)?;
            let (first, other) = zones(*raw, *txn);
            for zone in [first].into_iter().chain(other) {
                self.split_at(zone, [Some(prefix.clone()), after(&prefix)]).await.context(
                    "the rule is set, but regions are not split at its borders: repeat the command",
                )?;
            }
        }
        self.show_rules(&rules).await
    }

    /// Refuses a rule that would make keys less safe which the administrator may not have in mind.
    pub(super) async fn check_kinds(&self, change: &RuleChange) -> anyhow::Result<()> {
        let RuleChange::Set { name, raw: false, txn: false, .. } = change else { return Ok(()) };
        let check = self.cluster.rule_check().await?;
        if !wished_rules(change)?.new_rules().iter().any(|rule| check.lowers(rule)) {
            return Ok(());
        }
        let why = format!(
            "rule {} lowers the replicas or voters of its keys, so it must name their kind: add \
             --raw, --txn, or both",
            text::name(name)
        );
        Err(Failure::new(exit::USAGE, why).into())
    }

    /// Splits regions where a rule begins and ends: one with other keys would not follow it.
    async fn split_at(&self, zone: Zone, borders: [Option<Vec<u8>>; 2]) -> anyhow::Result<()> {
        for border in borders.into_iter().flatten().filter(|border| !border.is_empty()) {
            let regions = self.cluster.regions().await?;
            let stored = zone.stored_start(&border);
            let is_there = regions.iter().any(|info| info.region.start == stored);
            // A border that a store has made by itself is to stay now. Any other refuses the split.
            match self.cluster.split_in(zone, &[border]).await {
                Err(Error::Refused(Refusal::InvalidArgument(_))) if is_there => {}
                split => drop(split?),
            }
        }
        Ok(())
    }

    async fn show_rules(&self, rules: &[Rule]) -> anyhow::Result<()> {
        let options = self.cluster.rule_options(RuleOptions::default()).await?;
        let is_unsplit =
            |rule: &Rule| options.iter().any(|it| it.name == rule.name && it.no_split_by_load);
        if self.output == ClusterOutput::Json {
            let unmet = self.cluster.rule_check().await?.unmet();
            return rules.iter().try_for_each(|rule| {
                let unmet = unmet.iter().find(|unmet| unmet.name == rule.name);
                say(&json!({
                    "name": rule.name,
                    "start": bound(&rule.start, "-"),
                    "end": bound(&rule.end, "+"),
                    "replicas": rule.replicas,
                    "voters": rule.voters,
                    "apart_by": rule.apart_by,
                    "on": rule.on,
                    "leaders_on": rule.leaders_on,
                    "no_split_by_load": is_unsplit(rule),
                    "unmet": unmet.map(|unmet| &unmet.why),
                }))
            });
        }
        let number =
            |wanted: Option<usize>| wanted.map_or("-".to_owned(), |wanted| wanted.to_string());
        let head = [
            "rule",
            "start",
            "end",
            "replicas",
            "voters",
            "apart by",
            "on",
            "leaders on",
            "options",
        ];
        let mut table = Table::new(&head);
        for rule in rules {
            table.row(vec![
                text::name(&rule.name),
                bound_for(Output::Plain, &rule.start, "-"),
                bound_for(Output::Plain, &rule.end, "+"),
                number(rule.replicas),
                number(rule.voters),
                text::name(rule.apart_by.as_deref().unwrap_or("-")),
                written(&rule.on),
                written(&rule.leaders_on),
                if is_unsplit(rule) { "no-split-by-load" } else { "" }.to_owned(),
            ]);
        }
        say(&table.text().trim_end())
    }
}

/// The change that a command asks for.
pub(super) fn wished_rules(change: &RuleChange) -> anyhow::Result<ChangeRules> {
    Ok(match change {
        RuleChange::Remove { name } => ChangeRules::Remove(name.clone()),
        RuleChange::Set {
            name,
            prefix,
            raw,
            txn,
            hex,
            replicas,
            voters,
            apart_by,
            on,
            leaders_on,
            ..
        } => {
            let prefix = Notation::new(*hex).argument(prefix)?;
            let rule_in = |zone| {
                let (start, end) = range(zone, &prefix);
                Rule {
                    name: name.clone(),
                    start,
                    end,
                    replicas: replicas.map(usize::from),
                    voters: voters.map(usize::from),
                    apart_by: apart_by.clone(),
                    on: on.iter().cloned().collect(),
                    leaders_on: leaders_on.iter().cloned().collect(),
                }
            };
            let (first, other) = zones(*raw, *txn);
            ChangeRules::set(rule_in(first), other.map(rule_in))
        }
    })
}

/// The one or two zones of a rule with the flags `--raw` and `--txn`.
fn zones(raw: bool, txn: bool) -> (Zone, Option<Zone>) {
    match (raw, txn) {
        (true, false) => (Zone::Raw, None),
        (false, true) => (Zone::Transactional, None),
        _ => (Zone::Raw, Some(Zone::Transactional)),
    }
}

/// Unmet rules as a JSON array.
pub(super) fn unmet_json(unmet: &[UnmetRule]) -> Value {
    unmet.iter().map(|rule| json!({"name": rule.name, "why": rule.why})).collect()
}

/// The stored keys of a zone that begin with a prefix.
fn range(zone: Zone, prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let start = match prefix {
        [] => vec![zone.prefix()],
        prefix => zone.stored_start(prefix),
    };
    (start, after(prefix).map_or_else(|| last_border(zone), |after| zone.stored_start(&after)))
}

/// Where the region ends that has the last keys of a zone: there the next zone begins. A rule that
/// ended before would not have the whole region, which then would not follow it.
fn last_border(zone: Zone) -> Vec<u8> {
    match zone {
        Zone::System => vec![Zone::Raw.prefix()],
        Zone::Raw => vec![Zone::Transactional.prefix()],
        Zone::Transactional => Vec::new(),
    }
}

/// The stored keys of a zone from one key up to another one. Empty keys are the zone's borders.
pub(super) fn between(zone: Zone, start: &[u8], end: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let (first, last) = range(zone, b"");
    let start = if start.is_empty() { first } else { zone.stored_start(start) };
    let end = if end.is_empty() { last } else { zone.stored_start(end) };
    (start, end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_a_range() {
        assert_eq!(range(Zone::Raw, b"eu/"), (b"reu/".to_vec(), b"reu0".to_vec()));
        assert_eq!(range(Zone::Raw, b""), (b"r".to_vec(), b"x".to_vec()));
        assert_eq!(range(Zone::Transactional, b""), (b"x".to_vec(), Vec::new()));
        assert_eq!(range(Zone::Raw, b"a\xff\xff"), (b"ra\xff\xff".to_vec(), b"rb".to_vec()));
        assert_eq!(range(Zone::Raw, b"\xff"), (b"r\xff".to_vec(), b"x".to_vec()));
        let (start, end) = range(Zone::Transactional, b"eu");
        let inside = Zone::Transactional.stored_start(b"eu-customers");
        assert!(start < inside && inside < end);
    }
}
