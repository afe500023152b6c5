//! The call with which an administrator asks what a change would do.

use super::{ChangePeers, ChangeRules, ChangeSetting, LabelStore, TransferLeader, schema};
use crate::Refusal;
use crate::convert::DecodeError;
use crate::convert::refusal::{read_error, write_error};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;

/// A change that is only checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckChange {
    /// Another set of peers of a region.
    Peers(ChangePeers),
    /// Another leader of a region.
    Leader(TransferLeader),
    /// Another value of a setting.
    Setting(ChangeSetting),
    /// Another rule for a range of keys.
    Rules(ChangeRules),
    /// Other labels of a store.
    Labels(LabelStore),
}

impl Call for CheckChange {
    type Params = schema::check_request::Owned;
    type Answer = u64;

    fn write(&self, params: schema::check_request::Builder<'_>) {
        match self {
            Self::Peers(change) => change.write(params.init_change_peers()),
            Self::Leader(change) => change.write(params.init_transfer_leader()),
            Self::Setting(change) => change.write(params.init_setting()),
            Self::Rules(change) => change.write(params.init_rules()),
            Self::Labels(change) => change.write(params.init_labels()),
        }
    }

    fn read(
        params: schema::check_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        use schema::check_request::Which;
        Ok(match params.which()? {
            Which::ChangePeers(change) => Self::Peers(ChangePeers::read(change?, limits)?),
            Which::TransferLeader(change) => Self::Leader(TransferLeader::read(change?, limits)?),
            Which::Setting(change) => Self::Setting(ChangeSetting::read(change?, limits)?),
            Which::Rules(change) => Self::Rules(ChangeRules::read(change?, limits)?),
            Which::Labels(change) => Self::Labels(LabelStore::read(change?, limits)?),
        })
    }

    fn words(&self) -> usize {
        8 + match self {
            Self::Peers(change) => change.words(),
            Self::Leader(change) => change.words(),
            Self::Setting(change) => change.words(),
            Self::Rules(change) => change.words(),
            Self::Labels(change) => change.words(),
        }
    }
}

impl Answer for u64 {
    type Results = schema::check_answer::Owned;

    fn write(&self, mut results: schema::check_answer::Builder<'_>) {
        results.set_regions_to_move(*self);
    }

    fn write_refusal(refusal: &Refusal, results: schema::check_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::check_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            schema::check_answer::RegionsToMove(regions) => Ok(regions),
            schema::check_answer::Error(error) => Err(read_error(error?)?),
        })
    }
}
