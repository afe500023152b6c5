//! The call with which an administrator sets rules for ranges of keys.

use super::schema;
use super::settings::{read_labels, write_labels};
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_scheduler::Rule;

/// Rules in one answer at most.
pub(super) const RULES_MAX: u32 = 1000;

/// Changes the scheduler's rules, or only asks for all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ChangeRules {
    /// Changes nothing.
    #[default]
    None,
    /// Adds a rule, or replaces those with its name.
    Set(Rule),
    /// Removes the rules with this name.
    Remove(String),
    /// The same as [`Self::Set`] for two rules with one name: one for raw and one for transactional
    /// keys. Both are set, or none.
    SetBoth(Box<[Rule; 2]>),
}

impl ChangeRules {
    /// Sets a rule, together with the one for the other kind of keys if there is one.
    pub fn set(rule: Rule, other: Option<Rule>) -> Self {
        match other {
            Some(other) => Self::SetBoth(Box::new([rule, other])),
            None => Self::Set(rule),
        }
    }

    /// The rules that the change sets.
    pub fn new_rules(&self) -> &[Rule] {
        match self {
            Self::None | Self::Remove(_) => &[],
            Self::Set(rule) => std::slice::from_ref(rule),
            Self::SetBoth(rules) => rules.as_slice(),
        }
    }

    /// Makes the change in a list of rules.
    pub fn apply(&self, rules: &mut Vec<Rule>) {
        let name = match self {
            Self::Remove(name) => Some(name),
            _ => self.new_rules().first().map(|rule| &rule.name),
        };
        rules.retain(|rule| Some(&rule.name) != name);
        rules.extend_from_slice(self.new_rules());
    }
}

impl Call for ChangeRules {
    type Params = schema::rules_request::Owned;
    type Answer = Vec<Rule>;

    fn write(&self, mut params: schema::rules_request::Builder<'_>) {
        match self {
            Self::None => {}
            Self::Set(rule) => write_rule(params.init_set(), rule),
            Self::Remove(name) => params.set_remove(name.as_str()),
            Self::SetBoth(rules) => write_rules(params.init_set_both(2), rules.as_slice()),
        }
    }

    fn read(
        params: schema::rules_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        use schema::rules_request::Which;
        Ok(match params.which()? {
            Which::None(()) => Self::None,
            Which::Remove(name) => Self::Remove(text(name?)),
            Which::Set(rule) => Self::Set(read_new_rule(rule?, limits)?),
            Which::SetBoth(rules) => {
                let rules = rules?;
                if rules.len() != 2 {
                    return Err(Refusal::invalid("setBoth takes two rules").into());
                }
                let both =
                    [read_new_rule(rules.get(0), limits)?, read_new_rule(rules.get(1), limits)?];
                if both[0].name != both[1].name {
                    return Err(Refusal::invalid("the rules of setBoth have one name").into());
                }
                Self::SetBoth(Box::new(both))
            }
        })
    }

    fn words(&self) -> usize {
        match self {
            Self::Remove(name) => name.len() / 8 + 1,
            _ => self.new_rules().iter().map(words).sum(),
        }
    }
}

impl Answer for Vec<Rule> {
    type Results = schema::rules_answer::Owned;

    fn write(&self, results: schema::rules_answer::Builder<'_>) {
        write_rules(results.init_rules(list_length(self.len())), self);
    }

    fn write_refusal(refusal: &Refusal, results: schema::rules_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::rules_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let rules = match results.which()? {
            schema::rules_answer::Rules(rules) => rules?,
            schema::rules_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        check_length("the number of rules", rules.len(), RULES_MAX)?;
        Ok(Ok(rules.iter().map(read_rule).collect::<Result<_, _>>()?))
    }

    fn words(&self) -> usize {
        self.iter().map(words).sum()
    }
}

fn words(rule: &Rule) -> usize {
    let labels = rule.on.iter().chain(&rule.leaders_on);
    let of_labels: usize = labels.map(|(name, value)| (name.len() + value.len()) / 8 + 4).sum();
    let apart_by = rule.apart_by.as_ref().map_or(0, String::len);
    (rule.name.len() + rule.start.len() + rule.end.len() + apart_by) / 8 + of_labels + 14
}

fn write_rules(mut list: capnp::struct_list::Builder<'_, schema::rule::Owned>, rules: &[Rule]) {
    for (index, rule) in (0..).zip(rules) {
        write_rule(list.reborrow().get(index), rule);
    }
}

fn write_rule(mut there: schema::rule::Builder<'_>, rule: &Rule) {
    there.set_name(rule.name.as_str());
    there.set_start_key(&rule.start);
    there.set_end_key(&rule.end);
    there.set_replicas(u32::try_from(rule.replicas.unwrap_or(0)).unwrap_or(u32::MAX));
    there.set_voters(u32::try_from(rule.voters.unwrap_or(0)).unwrap_or(u32::MAX));
    there.set_apart_by(rule.apart_by.as_deref().unwrap_or_default());
    write_labels(there.reborrow().init_labels(list_length(rule.on.len())), &rule.on);
    let leaders = there.init_leader_labels(list_length(rule.leaders_on.len()));
    write_labels(leaders, &rule.leaders_on);
}

/// Reads a rule that is to be set, and checks its sizes.
fn read_new_rule(
    there: schema::rule::Reader<'_>,
    limits: &RequestLimits,
) -> Result<Rule, DecodeError> {
    let rule = read_rule(there)?;
    // A stored key is longer than its caller's key, by less than twice.
    let label = rule.apart_by.as_ref().map_or(0, String::len);
    let longest = rule.name.len().max(rule.start.len()).max(rule.end.len()).max(label);
    if rule.name.is_empty() || longest > 2 * limits.key_bytes_max {
        return Err(Refusal::invalid("a rule has a name, and keys of a key's size").into());
    }
    Ok(rule)
}

fn read_rule(there: schema::rule::Reader<'_>) -> Result<Rule, DecodeError> {
    Ok(Rule {
        name: text(there.get_name()?),
        start: there.get_start_key()?.to_vec(),
        end: there.get_end_key()?.to_vec(),
        replicas: Some(there.get_replicas() as usize).filter(|replicas| *replicas > 0),
        voters: Some(there.get_voters() as usize).filter(|voters| *voters > 0),
        apart_by: Some(text(there.get_apart_by()?)).filter(|label| !label.is_empty()),
        on: read_labels(there.get_labels()?)?,
        leaders_on: read_labels(there.get_leader_labels()?)?,
    })
}
