//! Finds the rules that the stores of a cluster cannot meet.
//!
//! The planner gives a region the best placement that the stores allow, and sees no defect in it.
//! This check compares the rules with the stores instead. A client can make it too, also for a
//! change that is only planned.

use super::{Rule, has_all};
use crate::settings::Settings;
use crate::view::ClusterView;
use pinion_types::region::voters_wanted;
use pinion_types::small_map::SmallSet;
use pinion_types::{Region, StoreId};
use std::collections::BTreeMap;
use std::fmt;

type Labels = BTreeMap<String, String>;

/// The rules of a cluster, and the stores that have to meet them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RuleCheck {
    /// The rules.
    pub rules: Vec<Rule>,
    /// The labels of each store that may keep replicas: it is not drained, removed or down.
    pub stores: BTreeMap<StoreId, Labels>,
    /// The settings. Only `replicas` and `location_labels` are read.
    pub settings: Settings,
}

/// A rule that cannot be met. Both fields hold users' text: escape them for a terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnmetRule {
    /// The rule's name.
    pub name: String,
    /// The reason, for people.
    pub why: String,
}

impl fmt::Display for UnmetRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule {} cannot be met: {}", self.name, self.why)
    }
}

impl RuleCheck {
    /// The rules that the stores cannot meet.
    pub fn unmet(&self) -> Vec<UnmetRule> {
        self.unmet_in(&[])
    }

    /// The same, and the rules that begin or end inside one of these regions. Such a region does
    /// not follow the rule.
    pub fn unmet_in(&self, regions: &[&Region]) -> Vec<UnmetRule> {
        let unmet = |rule: &Rule| {
            let why = self.shortfall(rule).or_else(|| missing_split(rule, regions))?;
            Some(UnmetRule { name: rule.name.clone(), why })
        };
        let names = self.rules.chunk_by(|one, other| one.name == other.name);
        names.filter_map(|rules| rules.iter().find_map(unmet)).collect()
    }

    /// Whether a rule gives its keys fewer replicas or voters than they have without it.
    pub fn lowers(&self, rule: &Rule) -> bool {
        let counts = |rule: Option<&Rule>| {
            let replicas = rule.and_then(|rule| rule.replicas).unwrap_or(self.settings.replicas);
            let voters = rule.and_then(|rule| rule.voters).unwrap_or(replicas);
            (replicas, voters_wanted(voters, replicas))
        };
        let wider = self.rules.iter().filter(|it| it.name != rule.name && rule.is_within(it));
        let (replicas, voters) = counts(wider.reduce(|a, b| if b.is_within(a) { b } else { a }));
        let (new_replicas, new_voters) = counts(Some(rule));
        new_replicas < replicas || new_voters < voters
    }

    /// The rule that a region follows.
    pub fn rule_for(&self, region: &Region) -> Option<&Rule> {
        super::narrowest(&self.rules, region).map(|index| &self.rules[index])
    }

    /// Whether a store may keep replicas that follow a rule.
    pub fn allows(&self, rule: &Rule, store: StoreId) -> bool {
        self.stores.get(&store).is_some_and(|labels| rule.allows(labels))
    }

    /// Whether a store has the labels that a rule wants of leaders.
    pub fn prefers(&self, rule: &Rule, store: StoreId) -> bool {
        self.stores.get(&store).is_some_and(|labels| has_all(labels, &rule.leaders_on))
    }

    fn shortfall(&self, rule: &Rule) -> Option<String> {
        if self.settings.replicas == 0 {
            return Some("the scheduler moves nothing while `replicas` is 0".to_owned());
        }
        // The setting, unlike a rule's own number, applies only as far as there are stores.
        let usual = self.settings.replicas.min(self.stores.len());
        let wanted = rule.replicas.unwrap_or(usual.max(rule.voters.unwrap_or(1)));
        let there = self.stores.values().filter(|labels| has_all(labels, &rule.on)).count();
        if there < wanted {
            let stores = if wanted == 1 { "store" } else { "stores" };
            let with = with(&rule.on);
            return Some(format!("it needs {wanted} {stores}{with}, and has {there} in service"));
        }
        let allowed = || self.stores.values().filter(|labels| rule.allows(labels));
        if let Some(label) = &rule.apart_by {
            // Two racks of one name in different zones are two racks.
            let wider = self.settings.location_labels.iter().take_while(|known| *known != label);
            let kinds: Vec<&String> = wider.chain([label]).collect();
            let domains: SmallSet<Vec<_>> = allowed()
                .map(|labels| kinds.iter().map(|kind| labels.get(*kind)).collect())
                .collect();
            if domains.len() < wanted {
                return Some(format!(
                    "it needs {wanted} values of the label {label}, and its stores have {}",
                    domains.len()
                ));
            }
        }
        if allowed().any(|labels| has_all(labels, &rule.leaders_on)) {
            return None;
        }
        Some(format!("its leaders need a store{}, and it has none", with(&rule.leaders_on)))
    }
}

fn missing_split(rule: &Rule, regions: &[&Region]) -> Option<String> {
    let has_border = |region: &&&Region| {
        [&rule.start, &rule.end].into_iter().any(|key| region.start < *key && region.contains(key))
    };
    let region = regions.iter().find(has_border)?;
    Some(format!("region {} is not split where the rule begins or ends", region.id))
}

/// ` with rack=7,zone=a`, or nothing if there are no labels.
fn with(labels: &Labels) -> String {
    let labels: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if labels.is_empty() { String::new() } else { format!(" with {}", labels.join(",")) }
}

impl ClusterView {
    /// The rules that the stores cannot meet now.
    pub fn unmet_rules(&self) -> Vec<UnmetRule> {
        if self.rules.is_empty() {
            return Vec::new();
        }
        let homes = self.stores.iter().filter(|(_, store)| store.is_home());
        let stores = homes.map(|(id, store)| (*id, store.config.labels.clone())).collect();
        RuleCheck { rules: self.rules.clone(), stores, settings: self.settings.clone() }.unmet()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(text: &str) -> Labels {
        let pairs = text.split(' ').filter_map(|word| word.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn a_rule_lowers_what_its_keys_would_have_without_it() {
        let rule = |name: &str, start: &[u8], replicas, voters| Rule {
            name: name.to_owned(),
            start: start.to_vec(),
            replicas,
            voters,
            ..Rule::default()
        };
        let check = check(&rule("wide", b"x", Some(5), None), &[]);
        for (name, start, replicas, voters, lowers) in [
            ("new", &b"r"[..], None, None, false),
            ("new", b"r", Some(2), None, true),
            ("new", b"r", None, Some(1), true),
            ("new", b"r", Some(5), Some(3), false),
            ("new", b"xa", None, None, true),
            ("new", b"xa", Some(5), Some(3), true),
            ("new", b"xa", Some(5), None, false),
            ("wide", b"x", Some(3), None, false),
        ] {
            let rule = rule(name, start, replicas, voters);
            assert_eq!(check.lowers(&rule), lowers, "{rule:?}");
        }
    }

    fn check(rule: &Rule, stores: &[&str]) -> RuleCheck {
        let stores = (1..).map(StoreId).zip(stores.iter().map(|text| labels(text))).collect();
        RuleCheck { rules: vec![rule.clone()], stores, ..RuleCheck::default() }
    }

    fn why(rule: &Rule, stores: &[&str]) -> String {
        check(rule, stores).unmet().pop().map_or_default(|unmet| unmet.why)
    }

    #[test]
    fn only_the_numbers_of_a_rule_ask_for_more_stores() {
        assert_eq!(why(&Rule::default(), &[""]), "");
        let two = Rule { replicas: Some(2), ..Rule::default() };
        assert_eq!(why(&two, &[""]), "it needs 2 stores, and has 1 in service");
        assert_eq!(why(&two, &["", ""]), "");
        let voters = Rule { voters: Some(3), ..Rule::default() };
        assert_eq!(why(&voters, &["", ""]), "it needs 3 stores, and has 2 in service");
    }

    #[test]
    fn replicas_and_leaders_need_their_labels_on_the_same_store() {
        let (on, leaders_on) = (labels("zone=a"), labels("rack=1"));
        let rule = Rule { replicas: Some(1), on, leaders_on, ..Rule::default() };
        assert!(why(&rule, &["zone=b"]).contains("needs 1 store with zone=a, and has 0"));
        assert!(why(&rule, &["zone=a", "rack=1"]).contains("leaders need a store with rack=1"));
        assert_eq!(why(&rule, &["zone=a rack=1"]), "");
    }

    #[test]
    fn racks_of_one_name_differ_by_their_zones() {
        let rule = Rule { replicas: Some(2), apart_by: Some("rack".into()), ..Rule::default() };
        assert!(why(&rule, &["rack=1", "rack=1", ""]).ends_with("its stores have 1"));
        assert_eq!(why(&rule, &["zone=a rack=1", "zone=b rack=1"]), "");
    }

    #[test]
    fn a_rule_needs_its_splits_and_a_scheduler_that_moves_regions() {
        let rule = Rule { start: b"b".to_vec(), ..Rule::default() };
        let mut check = check(&rule, &[""]);
        let from = |start: &[u8]| Region { start: start.to_vec(), ..Region::default() };
        assert!(check.unmet_in(&[&from(b"a")])[0].why.contains("is not split"));
        assert_eq!(check.unmet_in(&[&from(b"b")]), []);
        check.settings.replicas = 0;
        assert!(check.unmet()[0].why.contains("`replicas` is 0"));
    }
}
