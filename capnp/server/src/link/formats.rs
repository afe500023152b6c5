//! The calls by which stores agree on stored formats. A set of formats has one bit for each.

use super::schema::{format_set, formats_answer};
use pinion_capnp::Refusal;
use pinion_capnp::convert::DecodeError;
use pinion_capnp::convert::refusal::{read_error, write_error};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;

/// Tells a store which formats the cluster has adopted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFormats(pub u64);

/// Asks the leader of the system region to adopt formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdoptFormats(pub u64);

/// The formats that the cluster has adopted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterFormats(pub u64);

macro_rules! format_set_call {
    ($call:ty) => {
        impl Call for $call {
            type Params = format_set::Owned;
            type Answer = ClusterFormats;

            fn write(&self, mut set: format_set::Builder<'_>) {
                set.set_formats(self.0);
            }

            fn read(set: format_set::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
                Ok(Self(set.get_formats()))
            }
        }
    };
}

format_set_call!(RecordFormats);
format_set_call!(AdoptFormats);

impl Answer for ClusterFormats {
    type Results = formats_answer::Owned;

    fn write(&self, mut results: formats_answer::Builder<'_>) {
        results.set_formats(self.0);
    }

    fn write_refusal(refusal: &Refusal, results: formats_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: formats_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            formats_answer::Formats(formats) => Ok(Ok(Self(formats))),
            formats_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }
}
