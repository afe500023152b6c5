//! The question which formats a store lets its cluster adopt.

use crate::generated::link_capnp::link::{features_params, features_results};
use pinion_capnp::Refusal;
use pinion_capnp::convert::DecodeError;
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;

/// From this bit on, a store's features are the formats that it accepts.
const FORMATS_SHIFT: u32 = 32;

/// Asks which formats a store accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskFeatures;

/// The answer to [`AskFeatures`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features {
    /// The formats that the store lets its cluster adopt, one bit each.
    pub formats: u64,
}

impl Call for AskFeatures {
    type Params = features_params::Owned;
    type Answer = Features;

    fn write(&self, _: features_params::Builder<'_>) {}

    fn read(_: features_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for Features {
    type Results = features_results::Owned;

    fn write(&self, mut results: features_results::Builder<'_>) {
        results.set_known(self.formats << FORMATS_SHIFT);
    }

    fn read(results: features_results::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(Ok(Self { formats: results.get_known() >> FORMATS_SHIFT }))
    }
}
