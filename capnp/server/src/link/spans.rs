//! The question which timestamps belong to the cluster's history.

use crate::generated::link_capnp::link::time_spans_params;
use crate::generated::link_capnp::time_spans_answer;
use bytes::Bytes;
use pinion_capnp::Refusal;
use pinion_capnp::convert::DecodeError;
use pinion_capnp::convert::refusal::{read_error, write_error};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;

/// Asks the leader of the system region for a [`SpansRecord`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskSpans;

/// The oracle's record as it is stored. `None` if no timestamp was ever issued.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpansRecord(pub Option<Bytes>);

impl Call for AskSpans {
    type Params = time_spans_params::Owned;
    type Answer = SpansRecord;

    fn write(&self, _: time_spans_params::Builder<'_>) {}

    fn read(_: time_spans_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for SpansRecord {
    type Results = time_spans_answer::Owned;

    fn write(&self, mut results: time_spans_answer::Builder<'_>) {
        results.set_record(self.0.as_deref().unwrap_or_default());
    }

    fn write_refusal(refusal: &Refusal, results: time_spans_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: time_spans_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            time_spans_answer::Record(record) => {
                Ok(Self(Some(Bytes::copy_from_slice(record?)).filter(|it| !it.is_empty())))
            }
            time_spans_answer::Error(error) => Err(read_error(error?)?),
        })
    }
}
