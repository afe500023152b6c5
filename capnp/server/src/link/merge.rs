//! The calls between stores for merges of regions.

use super::schema;
use pinion_capnp::Refusal;
use pinion_capnp::convert::refusal::{read_error, write_error};
use pinion_capnp::convert::region::{read_epoch, read_region, write_epoch, write_region};
use pinion_capnp::convert::{DecodeError, check_length, list_length};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;
use pinion_scheduler::merge::SplitCause;
use pinion_types::{Epoch, Region, RegionId, RegionStamp};

/// Borders of one call: as many as one split makes.
const BORDERS_MAX: u32 = 256;

/// One attempt to merge a region into its left neighbour.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Merge {
    /// The region on the right. From [`MergeStepKind::Stage`] on, it has its frozen epoch.
    pub source: Region,
    /// The region on the left.
    pub target: RegionId,
    /// The only epoch in which the target may merge.
    pub target_epoch: Epoch,
    /// The version from which the source's end is a border.
    pub end_since: u64,
    /// The time by which the source's keys have expired, in milliseconds since the Unix epoch.
    pub stamp: RegionStamp,
}

impl Merge {
    /// A merge that has not begun.
    pub fn new(source: Region, target: RegionId, target_epoch: Epoch) -> Self {
        Self { source, target, target_epoch, ..Self::default() }
    }
}

/// What a store is to do for a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeStepKind {
    /// Coordinate the merge, as the source's leader.
    Begin,
    /// Confirm that both replicas are here, in these epochs.
    Check,
    /// Keep the tables of the frozen source ready for the target.
    Stage,
    /// Merge, if the store leads the target.
    Commit,
    /// End the target's epoch without the merge, if the store leads the target.
    Abort,
}

/// Asks a store for a step of a merge.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MergeStep {
    /// The step.
    pub kind: MergeStepKind,
    /// The merge.
    pub merge: Merge,
}

impl MergeStep {
    /// A step of a merge.
    pub fn new(kind: MergeStepKind, merge: Merge) -> Self {
        Self { kind, merge }
    }
}

/// What a store knows of the outcome of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeFate {
    /// Nothing.
    Open,
    /// The target has committed the merge.
    Merged,
    /// The target has left its epoch without the merge.
    Refused,
}

/// Tells the scheduler whether it may merge these regions into their left neighbours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkBorders {
    /// The regions that begin at the borders.
    pub regions: Vec<RegionId>,
    /// Why a store makes them by itself. `None` if an administrator wants them to stay.
    pub cause: Option<SplitCause>,
}

impl Call for MergeStep {
    type Params = schema::merge_step::Owned;
    type Answer = MergeFate;

    fn write(&self, mut params: schema::merge_step::Builder<'_>) {
        use schema::merge_step::Kind;
        params.set_kind(match self.kind {
            MergeStepKind::Begin => Kind::Begin,
            MergeStepKind::Check => Kind::Check,
            MergeStepKind::Stage => Kind::Stage,
            MergeStepKind::Commit => Kind::Commit,
            MergeStepKind::Abort => Kind::Abort,
        });
        params.set_target_id(self.merge.target.0);
        params.set_end_since(self.merge.end_since);
        params.set_stamp_ms(self.merge.stamp.ms());
        write_epoch(params.reborrow().init_target_epoch(), self.merge.target_epoch);
        write_region(params.init_source(), &self.merge.source);
    }

    fn read(
        params: schema::merge_step::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        use schema::merge_step::Kind;
        let kind = match params.get_kind()? {
            Kind::Probe => return Err(Refusal::invalid("the merge step `probe` is retired").into()),
            Kind::Begin => MergeStepKind::Begin,
            Kind::Check => MergeStepKind::Check,
            Kind::Stage => MergeStepKind::Stage,
            Kind::Commit => MergeStepKind::Commit,
            Kind::Abort => MergeStepKind::Abort,
        };
        let merge = Merge {
            source: read_region(params.get_source()?)?,
            target: RegionId(params.get_target_id()),
            target_epoch: read_epoch(params.get_target_epoch()?),
            end_since: params.get_end_since(),
            stamp: RegionStamp::from_ms(params.get_stamp_ms()),
        };
        Ok(Self { kind, merge })
    }
}

impl Answer for MergeFate {
    type Results = schema::merge_fate::Owned;

    fn write(&self, mut results: schema::merge_fate::Builder<'_>) {
        match self {
            Self::Open => results.set_open(()),
            Self::Merged => results.set_merged(()),
            Self::Refused => results.set_refused(()),
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::merge_fate::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: schema::merge_fate::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            schema::merge_fate::Open(()) => Ok(Self::Open),
            schema::merge_fate::Merged(()) => Ok(Self::Merged),
            schema::merge_fate::Refused(()) => Ok(Self::Refused),
            schema::merge_fate::Error(error) => Err(read_error(error?)?),
        })
    }
}

impl Call for MarkBorders {
    type Params = schema::border_marks::Owned;
    type Answer = ();

    fn write(&self, mut params: schema::border_marks::Builder<'_>) {
        use schema::border_marks::Cause;
        params.set_cause(match self.cause {
            None => Cause::Administrator,
            Some(SplitCause::Load) => Cause::Load,
            Some(_) => Cause::Size,
        });
        let mut list = params.init_region_ids(list_length(self.regions.len()));
        for (index, region) in (0..).zip(&self.regions) {
            list.set(index, region.0);
        }
    }

    fn read(
        params: schema::border_marks::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        use schema::border_marks::Cause;
        let list = params.get_region_ids()?;
        check_length("the number of borders", list.len(), BORDERS_MAX)?;
        let cause = match params.get_cause()? {
            Cause::Administrator => None,
            Cause::Size => Some(SplitCause::Size),
            Cause::Load => Some(SplitCause::Load),
        };
        Ok(Self { regions: list.iter().map(RegionId).collect(), cause })
    }
}
