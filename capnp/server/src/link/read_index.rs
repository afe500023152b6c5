//! The question that a replica asks its leader before it reads transactional keys.

use crate::generated::link_capnp::{read_index_answer, read_index_at};
use pinion_capnp::Refusal;
use pinion_capnp::convert::DecodeError;
use pinion_capnp::convert::refusal::{read_error, write_error};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;
use pinion_types::{LogIndex, RegionId, Timestamp};

/// Asks what a replica must apply before it answers reads at a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndexAt {
    /// The replica's region.
    pub region: RegionId,
    /// The version of the replica's epoch.
    pub version: u64,
    /// The timestamp of the reads.
    pub read_ts: Timestamp,
    /// The largest timestamp that the readers know to be issued.
    pub issued_ts: Timestamp,
}

/// The answer to [`ReadIndexAt`]. Later entries commit nothing at or below its timestamp, except
/// by locks that the log has through this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndex(pub LogIndex);

impl Call for ReadIndexAt {
    type Params = read_index_at::Owned;
    type Answer = ReadIndex;

    fn write(&self, mut params: read_index_at::Builder<'_>) {
        params.set_region_id(self.region.0);
        params.set_version(self.version);
        params.set_read_ts(self.read_ts.0);
        params.set_issued_ts(self.issued_ts.0);
    }

    fn read(params: read_index_at::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self {
            region: RegionId(params.get_region_id()),
            version: params.get_version(),
            read_ts: Timestamp(params.get_read_ts()),
            issued_ts: Timestamp(params.get_issued_ts()),
        })
    }
}

impl Answer for ReadIndex {
    type Results = read_index_answer::Owned;

    fn write(&self, mut results: read_index_answer::Builder<'_>) {
        results.set_index(self.0.0);
    }

    fn write_refusal(refusal: &Refusal, results: read_index_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: read_index_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            read_index_answer::Index(index) => Ok(Self(LogIndex(index))),
            read_index_answer::Error(error) => Err(read_error(error?)?),
        })
    }
}
