//! The call for the options that were added after `Rule`, which gets no new fields.

use super::rules::RULES_MAX;
use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;

/// The options of a rule. As a call it sets them, or only asks for all if the name is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleOptions {
    /// The rule's name.
    pub name: String,
    /// Whether splits by load leave the rule's range alone.
    pub no_split_by_load: bool,
}

impl RuleOptions {
    /// The default options for the rule with this name.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Allows or forbids splits by load in the rule's range.
    #[must_use]
    pub fn split_by_load(self, is_allowed: bool) -> Self {
        Self { no_split_by_load: !is_allowed, ..self }
    }

    fn of(there: schema::rule_options::Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { name: text(there.get_name()?), no_split_by_load: there.get_no_split_by_load() })
    }
}

impl Call for RuleOptions {
    type Params = schema::rule_options::Owned;
    type Answer = Vec<Self>;

    fn write(&self, mut params: schema::rule_options::Builder<'_>) {
        params.set_name(self.name.as_str());
        params.set_no_split_by_load(self.no_split_by_load);
    }

    fn read(
        params: schema::rule_options::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Self::of(params)
    }
}

impl Answer for Vec<RuleOptions> {
    type Results = schema::rule_options_answer::Owned;

    fn write(&self, results: schema::rule_options_answer::Builder<'_>) {
        let mut list = results.init_options(list_length(self.len()));
        for (index, options) in (0..).zip(self) {
            options.write(list.reborrow().get(index));
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::rule_options_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::rule_options_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let list = match results.which()? {
            schema::rule_options_answer::Options(list) => list?,
            schema::rule_options_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        check_length("the number of rules", list.len(), RULES_MAX)?;
        list.iter().map(RuleOptions::of).collect::<Result<_, _>>().map(Ok)
    }
}
