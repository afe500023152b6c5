//! The question which features a store knows. A store of an earlier release lacks the call.

use crate::Refusal;
use crate::convert::DecodeError;
use crate::generated::link_capnp::link::{features_params, features_results};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;

/// Asks which features a store knows, one bit each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskFeatures {
    /// The features that all stores know, as far as the sender has found out.
    pub agreed: u64,
}

/// The answer to [`AskFeatures`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features {
    /// The features that the store knows.
    pub known: u64,
    /// The features that all stores know, as far as the store has found out.
    pub agreed: u64,
}

impl Features {
    /// Transactional values of more than 64 KiB.
    pub const LARGE_TXN_VALUES: u64 = 1;
    /// The record of users, roles and tokens.
    pub const USERS: u64 = 2;
    /// Several chunks of a snapshot in flight. Only the receiver needs to know this.
    #[doc(hidden)]
    pub const SNAPSHOT_WINDOW: u64 = 8;
    /// The archive of a core's log.
    #[doc(hidden)]
    pub const LOG_ARCHIVE: u64 = 4;
    /// The records of leases.
    #[doc(hidden)]
    pub const LEASES: u64 = 16;
}

impl Call for AskFeatures {
    type Params = features_params::Owned;
    type Answer = Features;

    fn write(&self, mut params: features_params::Builder<'_>) {
        params.set_agreed(self.agreed);
    }

    fn read(params: features_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self { agreed: params.get_agreed() })
    }
}

impl Answer for Features {
    type Results = features_results::Owned;

    fn write(&self, mut results: features_results::Builder<'_>) {
        results.set_known(self.known);
        results.set_agreed(self.agreed);
    }

    fn read(results: features_results::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(Ok(Self { known: results.get_known(), agreed: results.get_agreed() }))
    }
}
