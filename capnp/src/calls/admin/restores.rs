//! The call with which a restore records in the cluster that it is unfinished.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;

/// Adds or removes the record of a restore, or only asks for all if the record is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordRestore {
    /// A line of text that says what is restored.
    pub record: String,
    /// Whether to add it.
    pub is_unfinished: bool,
}

impl RecordRestore {
    /// The call for this record.
    pub fn new(record: &str, is_unfinished: bool) -> Self {
        Self { record: record.to_owned(), is_unfinished }
    }
}

impl Call for RecordRestore {
    type Params = schema::restores_request::Owned;
    type Answer = Vec<String>;

    fn write(&self, mut params: schema::restores_request::Builder<'_>) {
        params.set_record(self.record.as_str());
        params.set_is_unfinished(self.is_unfinished);
    }

    fn read(
        params: schema::restores_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self { record: text(params.get_record()?), is_unfinished: params.get_is_unfinished() })
    }
}

impl Answer for Vec<String> {
    type Results = schema::restores_answer::Owned;

    fn write(&self, results: schema::restores_answer::Builder<'_>) {
        let mut list = results.init_records(list_length(self.len()));
        for (index, record) in (0..).zip(self) {
            list.set(index, record.as_str());
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::restores_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::restores_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let list = match results.which()? {
            schema::restores_answer::Records(list) => list?,
            schema::restores_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let mut records = Vec::new();
        for record in list {
            records.push(text(record?));
        }
        Ok(Ok(records))
    }
}
