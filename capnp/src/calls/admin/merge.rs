//! The calls with which an administrator merges regions, and moves a replica to another core.

use super::{RegionInfo, schema};
use crate::convert::DecodeError;
use crate::interface::Call;
use crate::limits::RequestLimits;
use pinion_types::{CoreId, RegionId};

/// Merges two neighbouring regions. The left one keeps its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeRegions {
    /// The regions, in any order.
    pub regions: [RegionId; 2],
    /// The merge is only checked.
    pub dry_run: bool,
}

/// Moves the store's replica of a region to another of its cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveToCore {
    /// The region.
    pub region: RegionId,
    /// The core, from 0.
    pub core: CoreId,
    /// The move is only checked.
    pub dry_run: bool,
}

impl Call for MergeRegions {
    type Params = schema::merge_request::Owned;
    type Answer = ();

    fn write(&self, mut params: schema::merge_request::Builder<'_>) {
        params.set_region_id(self.regions[0].0);
        params.set_other_region_id(self.regions[1].0);
        params.set_dry_run(self.dry_run);
    }

    fn read(
        params: schema::merge_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let regions = [params.get_region_id(), params.get_other_region_id()].map(RegionId);
        Ok(Self { regions, dry_run: params.get_dry_run() })
    }
}

impl Call for MoveToCore {
    type Params = schema::move_to_core_request::Owned;
    type Answer = RegionInfo;

    fn write(&self, mut params: schema::move_to_core_request::Builder<'_>) {
        params.set_region_id(self.region.0);
        params.set_core(self.core.0);
        params.set_dry_run(self.dry_run);
    }

    fn read(
        params: schema::move_to_core_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let (region, core) = (RegionId(params.get_region_id()), CoreId(params.get_core()));
        Ok(Self { region, core, dry_run: params.get_dry_run() })
    }
}
