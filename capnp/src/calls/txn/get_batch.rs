//! The call that carries the gets of many transactions, and its answer.

use super::answer::{Found, Payload};
use super::error::{read_txn_error, write_txn_error};
use super::in_region::{Header, InRegion, RegionLocator, TxnCommand};
use super::parts::check_key;
use super::read_list;
use crate::convert::{DecodeError, list_length};
use crate::generated::txn_capnp as schema;
use crate::limits::RequestLimits;
use bytes::Bytes;
use pinion_txn::Key;
use pinion_types::{Refusal, Timestamp, TxnRefusal};

/// Reads keys of a core, each at its own timestamp. The answer has `None` for each key that the
/// store has skipped because it would have to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysAt(pub Vec<(Key, Timestamp)>);

impl KeysAt {
    /// Keys of one call at most. The store reads them without letting other calls run.
    pub const COUNT_MAX: usize = 64;
}

impl TxnCommand for KeysAt {
    type Params = schema::get_each_request::Owned;
    type Answer = Vec<Option<Found>>;

    fn write(&self, header: &Header, mut params: schema::get_each_request::Builder<'_>) {
        let mut list = params.reborrow().init_gets(list_length(self.0.len()));
        for (index, (key, read_ts)) in (0..).zip(&self.0) {
            let mut get = list.reborrow().get(index);
            get.set_key(&key.caller_key_inline());
            get.set_read_ts(read_ts.0);
        }
        header.write(params.init_header());
    }

    fn read(
        params: schema::get_each_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<InRegion<Self>, DecodeError> {
        let read = |get: schema::key_at::Reader<'_>| match get.get_read_ts() {
            0 => Err(Refusal::invalid("each key needs a readTs; getTimestamps issues one").into()),
            read_ts => Ok((Key::new(check_key(get.get_key()?, limits)?), Timestamp(read_ts))),
        };
        let list = params.get_gets()?;
        let gets = read_list("the number of keys", list.len(), Self::COUNT_MAX, list.iter(), read)?;
        InRegion::with_header(params.get_header()?, Self(gets))
    }

    fn locator(&self) -> Option<RegionLocator> {
        self.0.first().map(|(key, _)| RegionLocator::of(key))
    }

    fn words(&self) -> usize {
        self.0.iter().map(|(key, _)| key.stored().len() / 8 + 3).sum()
    }
}

impl Payload for Vec<Option<Found>> {
    type Results = schema::get_each_answer::Owned;

    fn write(&self, results: schema::get_each_answer::Builder<'_>) {
        let mut list = results.init_results(list_length(self.len()));
        for (index, found) in (0..).zip(self) {
            let mut builder = list.reborrow().get(index);
            let Some(found) = found else {
                builder.set_skipped(());
                continue;
            };
            match &found.value {
                Some(value) => builder.set_value(value),
                None => builder.set_not_found(()),
            }
            builder.set_commit_ts(found.commit_ts.0);
        }
    }

    fn write_error(refusal: &TxnRefusal, results: schema::get_each_answer::Builder<'_>) {
        write_txn_error(results.init_error(), refusal);
    }

    fn read(
        results: schema::get_each_answer::Reader<'_>,
    ) -> Result<Result<Self, TxnRefusal>, DecodeError> {
        use schema::found_or_skipped::{NotFound, Reader, Skipped, Value};
        let list = match results.which()? {
            schema::get_each_answer::Results(list) => list?,
            schema::get_each_answer::Error(error) => return Ok(Err(read_txn_error(error?)?)),
        };
        let read = |there: Reader<'_>| {
            let value = match there.which()? {
                Skipped(()) => return Ok(None),
                NotFound(()) => None,
                Value(value) => Some(Bytes::copy_from_slice(value?)),
            };
            Ok(Some(Found { value, commit_ts: Timestamp(there.get_commit_ts()) }))
        };
        read_list("the number of results", list.len(), KeysAt::COUNT_MAX, list.iter(), read).map(Ok)
    }

    fn words(&self) -> usize {
        let values = self.iter().flatten().filter_map(|found| found.value.as_ref());
        values.map(|value| value.len() / 8).sum::<usize>() + 4 * self.len()
    }
}
