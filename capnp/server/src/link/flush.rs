//! The call with which a leader prepares a split.

use crate::generated::link_capnp::link::flush_region_params;
use pinion_capnp::convert::DecodeError;
use pinion_capnp::interface::Call;
use pinion_capnp::limits::RequestLimits;
use pinion_types::RegionId;

/// Asks a store to flush the memtables of its replica of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushRegion(pub RegionId);

impl Call for FlushRegion {
    type Params = flush_region_params::Owned;
    type Answer = ();

    fn write(&self, mut params: flush_region_params::Builder<'_>) {
        params.set_region_id(self.0.0);
    }

    fn read(
        params: flush_region_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(RegionId(params.get_region_id())))
    }
}
