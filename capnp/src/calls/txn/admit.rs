//! The call by which a client that runs transactions lets a leader's core pace them.

use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, millis32};
use crate::generated::txn_capnp::admit_answer;
use crate::generated::txn_capnp::txn_kv::admit_params;
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_types::{Refusal, RegionId};
use std::time::Duration;

/// A call waits so long at most, whatever it asks for.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Asks the core of a region for leave to begin transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admit {
    /// A region of the core.
    pub region: RegionId,
    /// The transactions that wait.
    pub count: u32,
    /// The time that each of them has.
    pub timeout: Duration,
    /// How long the call may wait.
    pub wait: Duration,
}

impl Call for Admit {
    type Params = admit_params::Owned;
    type Answer = Granted;

    fn write(&self, mut params: admit_params::Builder<'_>) {
        params.set_region_id(self.region.0);
        params.set_count(self.count);
        params.set_timeout_ms(millis32(self.timeout));
        params.set_wait_ms(millis32(self.wait));
    }

    fn read(params: admit_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self {
            region: RegionId(params.get_region_id()),
            count: params.get_count(),
            timeout: Duration::from_millis(params.get_timeout_ms().into()),
            wait: Duration::from_millis(params.get_wait_ms().into()).min(WAIT_MAX),
        })
    }
}

/// The answer to [`Admit`]: so many transactions may begin. With more than it has asked for, the
/// client need not ask again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Granted(pub u32);

impl Answer for Granted {
    type Results = admit_answer::Owned;

    fn write(&self, mut results: admit_answer::Builder<'_>) {
        results.set_count(self.0);
    }

    fn write_refusal(refusal: &Refusal, results: admit_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: admit_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            admit_answer::Count(count) => Ok(Self(count)),
            admit_answer::Error(error) => Err(read_error(error?)?),
        })
    }
}
