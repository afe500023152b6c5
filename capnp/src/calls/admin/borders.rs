//! The call with which a backup learns, and a restore says, which borders of regions may go.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_scheduler::merge::SplitCause;
use pinion_types::RegionId;

/// Asks why the borders were made at which some regions begin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BorderCauses {
    /// The regions; [`Self::REGIONS_MAX`] at most.
    pub regions: Vec<RegionId>,
    /// If there is one, these borders first get this cause, and so may go by a merge.
    pub set: Option<SplitCause>,
}

impl BorderCauses {
    /// Regions of one call at most.
    pub const REGIONS_MAX: u32 = 256;

    /// The call for these regions.
    pub fn new(regions: &[RegionId], set: Option<SplitCause>) -> Self {
        Self { regions: regions.to_vec(), set }
    }
}

fn write_cause(cause: Option<SplitCause>) -> schema::BorderCause {
    match cause {
        None => schema::BorderCause::None,
        Some(SplitCause::Load) => schema::BorderCause::Load,
        Some(_) => schema::BorderCause::Size,
    }
}

fn read_cause(cause: schema::BorderCause) -> Option<SplitCause> {
    match cause {
        schema::BorderCause::None => None,
        schema::BorderCause::Size => Some(SplitCause::Size),
        schema::BorderCause::Load => Some(SplitCause::Load),
    }
}

impl Call for BorderCauses {
    type Params = schema::borders_request::Owned;
    type Answer = Vec<Option<SplitCause>>;

    fn write(&self, mut params: schema::borders_request::Builder<'_>) {
        params.set_new_cause(write_cause(self.set));
        let mut list = params.init_region_ids(list_length(self.regions.len()));
        for (index, region) in (0..).zip(&self.regions) {
            list.set(index, region.0);
        }
    }

    fn read(
        params: schema::borders_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let list = params.get_region_ids()?;
        check_length("the number of regions", list.len(), Self::REGIONS_MAX)?;
        let set = read_cause(params.get_new_cause()?);
        Ok(Self { regions: list.iter().map(RegionId).collect(), set })
    }
}

impl Answer for Vec<Option<SplitCause>> {
    type Results = schema::borders_answer::Owned;

    fn write(&self, results: schema::borders_answer::Builder<'_>) {
        let mut list = results.init_causes(list_length(self.len()));
        for (index, cause) in (0..).zip(self) {
            list.set(index, write_cause(*cause));
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::borders_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::borders_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let list = match results.which()? {
            schema::borders_answer::Causes(list) => list?,
            schema::borders_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        check_length("the number of borders", list.len(), BorderCauses::REGIONS_MAX)?;
        // A border whose cause only a later release knows stays.
        Ok(Ok(list.iter().map(|cause| cause.ok().and_then(read_cause)).collect()))
    }
}
