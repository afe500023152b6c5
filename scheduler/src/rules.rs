//! Rules for ranges of keys: how many replicas their regions have, and on which stores.
//!
//! A region follows the rule with the narrowest range that has all of its keys. So a region has to
//! be split where a rule begins or ends. Without a rule, the settings alone count.

use crate::view::ClusterView;
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::region::voters_wanted;
use pinion_types::small_map::SmallSet;
use pinion_types::{Region, RegionId, StoreId};
use std::collections::BTreeMap;

mod unmet;

pub use unmet::{RuleCheck, UnmetRule};

/// The most replicas that a rule can ask for.
const REPLICAS_MAX: usize = 7;

/// What administrators want of the regions of a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// Its name. Two rules share a name only if they were set together, one for raw and one for
    /// transactional keys. They are then neighbours in the list of rules.
    pub name: String,
    /// The first stored key.
    pub start: Vec<u8>,
    /// The first stored key behind the range; empty for no end.
    pub end: Vec<u8>,
    /// How many stores keep a copy of each region. `None`: as many as elsewhere. PD: `count`.
    pub replicas: Option<usize>,
    /// How many of these vote at most; the others are learners. `None`: as many as an odd number
    /// allows. PD: `role`.
    pub voters: Option<usize>,
    /// No two replicas are on stores with one value of this label. PD: `isolation_level`.
    pub apart_by: Option<String>,
    /// Replicas are only on stores with all of these labels. PD: `label_constraints`.
    pub on: BTreeMap<String, String>,
    /// Of the voters, one on a store with all of these labels leads, if there is one. PD:
    /// `leader_preferences` of placement rules in SQL.
    pub leaders_on: BTreeMap<String, String>,
}

/// Why a rule is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RuleError {
    /// The range has no keys.
    #[error("rule {0} is for no keys")]
    Empty(String),
    /// It asks for no replicas, or for too many.
    #[error("rule {name} asks for {replicas} replicas: 1 to {REPLICAS_MAX} are possible")]
    Replicas {
        /// The rule.
        name: String,
        /// The number of replicas that the rule asks for.
        replicas: usize,
    },
    /// It asks for no voters, or for more than replicas.
    #[error("rule {name} asks for {voters} voters: 1 to {replicas} are possible")]
    Voters {
        /// The rule.
        name: String,
        /// The number of voters that the rule asks for.
        voters: usize,
        /// The number of replicas.
        replicas: usize,
    },
    /// It keeps replicas apart by a label that names no failure domain.
    #[error(
        "rule {name} keeps replicas apart by {label}, and places are told by {}", .known.join(", ")
    )]
    UnknownLabel {
        /// The rule.
        name: String,
        /// The label.
        label: String,
        /// The labels of failure domains.
        known: Vec<String>,
    },
    /// Two rules are for the same range, or each is for a part of the other's and for more.
    #[error(
        "rules {0} and {1} contradict each other: one has to be for a part of the other's keys"
    )]
    Contradiction(String, String),
    /// Too few stores have the labels.
    #[error("rule {name} needs {wanted} stores with its labels, and {there} have them")]
    Stores {
        /// The rule.
        name: String,
        /// How many stores it needs.
        wanted: usize,
        /// How many have the labels.
        there: usize,
    },
    /// The stores are in too few failure domains.
    #[error(
        "rule {name} needs stores with {wanted} values of the label {label}, and there are {there}"
    )]
    TooFewDomains {
        /// The rule.
        name: String,
        /// The label that keeps replicas apart.
        label: String,
        /// How many values it needs.
        wanted: usize,
        /// How many there are.
        there: usize,
    },
}

impl Rule {
    /// Whether all keys of a region are in the rule's range.
    pub fn covers(&self, start: &[u8], end: &[u8]) -> bool {
        self.start.as_slice() <= start
            && (self.end.is_empty() || (!end.is_empty() && end <= self.end.as_slice()))
    }

    /// Whether replicas may be on a store with these labels.
    fn allows(&self, labels: &BTreeMap<String, String>) -> bool {
        let has_domain = self.apart_by.as_ref().is_none_or(|label| labels.contains_key(label));
        has_domain && has_all(labels, &self.on)
    }

    /// Whether the rule is for a part of another one's keys.
    fn is_within(&self, other: &Self) -> bool {
        other.covers(&self.start, &self.end)
    }

    fn is_apart_from(&self, other: &Self) -> bool {
        let is_before = |a: &Self, b: &Self| !a.end.is_empty() && a.end <= b.start;
        is_before(self, other) || is_before(other, self)
    }
}

/// The index in the list of the rule that a region follows.
fn narrowest(rules: &[Rule], region: &Region) -> Option<usize> {
    let covering =
        (0..rules.len()).filter(|index| rules[*index].covers(&region.start, &region.end));
    // Of two that have the region, one is within the other.
    covering.reduce(|a, b| if rules[b].is_within(&rules[a]) { b } else { a })
}

fn has_all(labels: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> bool {
    wanted.iter().all(|(name, value)| labels.get(name) == Some(value))
}

/// What is wanted of one region.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    /// How many stores keep a copy.
    pub(crate) replicas: usize,
    /// How many of these vote at most.
    pub(crate) voters: usize,
    /// The index of its rule in the list.
    pub(crate) rule: Option<usize>,
}

impl Wanted {
    /// Whether some replicas are not to vote though they could.
    pub(crate) fn has_learners(self) -> bool {
        self.voters < self.replicas
    }

    /// How many voters a region should have if so many stores can keep it.
    pub(crate) fn voters_on(self, stores: usize) -> usize {
        voters_wanted(self.replicas.min(self.voters), stores)
    }
}

impl ClusterView {
    /// The rules in use.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// The rule that a region follows.
    pub(crate) fn rule_of(&self, region: RegionId) -> Option<&Rule> {
        self.rules.get(self.wanted(region).rule?)
    }

    /// Says whether rules can be used.
    ///
    /// # Errors
    /// If one makes no sense, if two contradict each other, or if no stores fit one.
    pub fn check_rules(&self, rules: &[Rule]) -> Result<(), RuleError> {
        for (index, rule) in rules.iter().enumerate() {
            let name = || rule.name.clone();
            if !rule.end.is_empty() && rule.end <= rule.start {
                return Err(RuleError::Empty(name()));
            }
            let replicas = rule.replicas.unwrap_or(self.settings.replicas);
            if rule.replicas.is_some_and(|replicas| !(1..=REPLICAS_MAX).contains(&replicas)) {
                return Err(RuleError::Replicas { name: name(), replicas });
            }
            if let Some(voters) = rule.voters.filter(|voters| !(1..=replicas).contains(voters)) {
                return Err(RuleError::Voters { name: name(), voters, replicas });
            }
            let contradicts = |other: &&Rule| {
                !rule.is_apart_from(other) && rule.is_within(other) == other.is_within(rule)
            };
            if let Some(other) = rules[..index].iter().find(contradicts) {
                return Err(RuleError::Contradiction(other.name.clone(), name()));
            }
            // A rule in use that has lost its stores must not keep the last one from being set.
            let is_last = rules.last().is_some_and(|last| last.name == rule.name);
            if !is_last && self.rules.contains(rule) {
                continue;
            }
            let fit = self.stores.iter().filter(|(_, store)| store.is_home());
            let fit = fit.filter(|(_, store)| has_all(&store.config.labels, &rule.on));
            let fit: Vec<_> = fit.collect();
            let there = fit.len();
            // Where any store will do, more may come.
            let wanted = if rule.on.is_empty() { 1 } else { replicas };
            if there < wanted {
                return Err(RuleError::Stores { name: name(), wanted, there });
            }
            if let Some(label) = &rule.apart_by {
                let known = &self.settings.location_labels;
                if !known.contains(label) {
                    let (label, known) = (label.clone(), known.clone());
                    return Err(RuleError::UnknownLabel { name: name(), label, known });
                }
                let labeled =
                    fit.iter().filter(|(_, there)| there.config.labels.contains_key(label));
                let values: SmallSet<_> = labeled
                    .filter_map(|(store, _)| self.location_by(**store, label))
                    .cold_collect();
                if values.len() < replicas {
                    let (label, wanted, there) = (label.clone(), replicas, values.len());
                    return Err(RuleError::TooFewDomains { name: name(), label, wanted, there });
                }
            }
        }
        Ok(())
    }

    /// Uses other rules from now on.
    pub fn set_rules(&mut self, rules: Vec<Rule>) {
        if rules != self.rules {
            self.rules = rules;
            self.search.examine_all();
            self.stores_changed();
        }
    }

    /// What is wanted of a region.
    pub(crate) fn wanted(&self, region: RegionId) -> Wanted {
        let found = match self.rules.is_empty() {
            true => None,
            false => {
                self.reported.get(region).and_then(|report| narrowest(&self.rules, &report.region))
            }
        };
        let rule = found.map(|rule| &self.rules[rule]);
        let replicas = rule.and_then(|rule| rule.replicas).unwrap_or(self.settings.replicas);
        let voters = rule.and_then(|rule| rule.voters).unwrap_or(replicas);
        Wanted { replicas, voters, rule: found }
    }

    /// Whether a store has the labels that a region's replicas need.
    pub(crate) fn allows(&self, wanted: Wanted, store: StoreId) -> bool {
        let Some(rule) = wanted.rule.map(|rule| &self.rules[rule]) else { return true };
        self.stores.get(&store).is_some_and(|there| rule.allows(&there.config.labels))
    }

    /// Whether the rule of a region lets replicas be on both stores.
    pub(crate) fn are_apart(&self, wanted: Wanted, one: StoreId, other: StoreId) -> bool {
        let label = wanted.rule.and_then(|rule| self.rules[rule].apart_by.as_ref());
        label.is_none_or(|label| self.location_by(one, label) != self.location_by(other, label))
    }

    /// Where a store stands, as far as this label tells: two racks of one name in different zones
    /// are two racks.
    fn location_by(&self, store: StoreId, label: &str) -> Option<&[String]> {
        let kind = self.settings.location_labels.iter().position(|known| known == label)?;
        self.stores.get(&store)?.location.get(..=kind)
    }

    /// Whether a store has the labels that a region's leader should have.
    pub(crate) fn prefers(&self, wanted: Wanted, store: StoreId) -> bool {
        let Some(rule) = wanted.rule.map(|rule| &self.rules[rule]) else { return true };
        self.stores.get(&store).is_some_and(|there| has_all(&there.config.labels, &rule.leaders_on))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{GIB, Model};
    use crate::settings::Settings;
    use crate::view::StoreState;
    use pinion_types::PeerRole;

    /// A rule for the keys that begin with a byte, such as `a` for region 97. Labels are such as
    /// `zone=a`.
    fn rule(name: &str, range: (u8, u8), replicas: Option<usize>, on: &str, leaders: &str) -> Rule {
        let labels = |text: &str| {
            let label =
                |word: &str| word.split_once('=').map(|(a, b)| (a.to_owned(), b.to_owned()));
            text.split_whitespace().filter_map(label).collect()
        };
        Rule {
            name: name.to_owned(),
            start: vec![b'r', range.0],
            end: vec![b'r', range.1],
            replicas,
            on: labels(on),
            leaders_on: labels(leaders),
            ..Rule::default()
        }
    }

    /// Three stores in each of the zones a and b, and regions 1 to 5, mostly in zone a.
    fn two_zones() -> Model {
        let mut model = Model::new(Settings { balance: false, ..Settings::default() });
        for id in 1..=6 {
            model.store(id, if id <= 3 { "zone=a" } else { "zone=b" });
        }
        (1..=5).for_each(|id| model.region(id, GIB, "1* 2 4"));
        model.report();
        model
    }

    #[test]
    fn regions_go_where_their_rule_wants_them() {
        let mut model = two_zones();
        assert_eq!(model.settle(), Vec::<String>::new());
        model.view.set_rules(vec![
            rule("b", (2, 4), None, "zone=b", ""),
            rule("one", (3, 4), Some(1), "", ""),
            rule("led", (4, 5), None, "", "zone=b"),
        ]);
        model.settle();
        assert_eq!(model.placement(1), "1* 2 4", "no rule is for it");
        let second = model.placement(2);
        assert_eq!(second.replace('*', ""), "4 5 6");
        assert_eq!(model.placement(3).len(), 2, "one replica: {}", model.placement(3));
        assert_eq!(model.placement(4), "1 2 4*");
        assert_eq!(model.settle(), Vec::<String>::new());
        model.view.set_rules(Vec::new());
        model.settle();
        assert_eq!(model.placement(3).split(' ').count(), 3);
    }

    #[test]
    fn a_rule_can_ask_for_learners() {
        let mut model = two_zones();
        let led_by_one = Rule { voters: Some(1), ..rule("one", (2, 3), None, "", "zone=b") };
        let read_often = Rule { voters: Some(3), ..rule("read", (3, 4), Some(5), "", "") };
        model.view.set_rules(vec![led_by_one, read_often]);
        model.settle();
        let voters = |region| {
            let region = &model.regions[&RegionId(region)].region;
            let count = |role: fn(PeerRole) -> bool| {
                region.peers.iter().filter(|peer| role(peer.role)).count()
            };
            (count(PeerRole::is_voter_incoming), region.peers.len())
        };
        assert_eq!((voters(1), voters(2), voters(3)), ((3, 3), (1, 3), (3, 5)));
        assert_eq!(model.settle(), Vec::<String>::new());
        // The only voter is where the leader should be, and a lost voter's vote goes to a learner.
        let placement = model.placement(2);
        let leader = placement.split(' ').find(|store| store.ends_with('*')).unwrap();
        assert!(["4*", "5*", "6*"].contains(&leader), "{placement}");
        let region = model.regions[&RegionId(3)].region.clone();
        let lost = region.peers.iter().find(|peer| {
            peer.role == PeerRole::Voter && Some(peer.store) != model.regions[&RegionId(3)].leader
        });
        let lost = lost.unwrap().store;
        model.away.insert(lost);
        model.pass(600);
        model.settle();
        let region = &model.regions[&RegionId(3)].region;
        let has_vote =
            |store| region.peer_on(store).is_some_and(|peer| peer.role == PeerRole::Voter);
        assert!(!has_vote(lost), "{}", model.placement(3));
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
        assert_eq!(voters, 3, "{}", model.placement(3));
    }

    #[test]
    fn replicas_are_kept_apart_where_a_rule_says_so() {
        let mut model = Model::new(Settings { balance: false, ..Settings::default() });
        for (id, zone) in (1..).zip(["a", "a", "a", "b", "c"]) {
            model.store(id, &format!("zone={zone}"));
        }
        // Elsewhere two replicas in one zone are better than two in all.
        model.set_state(5, StoreState::Draining);
        (1..=3).for_each(|id| model.region(id, GIB, "1* 4"));
        model.report();
        let apart = Rule { apart_by: Some("zone".to_owned()), ..rule("a", (2, 3), None, "", "") };
        model.view.set_rules(vec![apart]);
        model.settle();
        assert_eq!(model.placement(1).split(' ').count(), 3);
        assert_eq!(model.placement(2).split(' ').count(), 2, "{}", model.placement(2));
        model.set_state(5, StoreState::Serving);
        model.settle();
        assert_eq!(model.placement(2).replace('*', ""), "1 4 5");
    }

    #[test]
    fn a_region_that_is_wider_than_a_rule_does_not_follow_it() {
        let mut model = two_zones();
        let mut narrow = rule("b", (2, 3), None, "zone=b", "");
        narrow.start.push(1);
        model.view.set_rules(vec![narrow]);
        assert_eq!(model.settle(), Vec::<String>::new(), "it has to be split first");
    }

    #[test]
    fn rules_that_make_no_sense_are_refused() {
        let model = two_zones();
        let check =
            |rules: &[Rule]| model.view.check_rules(rules).map_err(|error| error.to_string());
        let a = || rule("a", (2, 9), None, "", "");
        assert_eq!(
            check(&[a(), rule("inner", (3, 4), Some(5), "zone=a", "")]).unwrap_err(),
            "rule inner needs 5 stores with its labels, and 3 have them"
        );
        assert_eq!(check(&[a(), rule("inner", (3, 4), Some(3), "zone=a", "")]), Ok(()));
        for other in [(2, 9), (3, 12), (1, 5)] {
            let error = check(&[a(), rule("b", other, None, "", "")]).unwrap_err();
            assert!(error.contains("a and b contradict"), "{error}");
        }
        assert_eq!(check(&[a(), rule("b", (9, 12), None, "", "")]), Ok(()));
        assert!(check(&[rule("a", (5, 5), None, "", "")]).unwrap_err().contains("no keys"));
        assert!(check(&[rule("a", (5, 6), Some(0), "", "")]).unwrap_err().contains("0 replicas"));
        let voters = Rule { voters: Some(4), ..a() };
        assert!(check(&[voters]).unwrap_err().contains("4 voters"));
        let apart = |label: &str| Rule { apart_by: Some(label.to_owned()), ..a() };
        assert!(check(&[apart("disk")]).unwrap_err().contains("told by zone, rack, host"));
        let few = check(&[apart("zone")]).unwrap_err();
        assert!(few.contains("3 values of the label zone, and there are 2"), "{few}");
    }
}
