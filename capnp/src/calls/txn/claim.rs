//! The call that takes the pessimistic locks of free keys.

use super::answer::Payload;
use super::error::{read_txn_error, write_txn_error};
use super::in_region::{Header, InRegion, RegionLocator, TxnCommand};
use super::parts::{key_words, read_keys, read_start_ts, write_keys};
use super::request::KEYS_AT_ONCE_MAX;
use crate::convert::{DecodeError, check_length, list_length};
use crate::generated::txn_capnp::{claim_answer, claim_request};
use crate::limits::RequestLimits;
use pinion_txn::Key;
use pinion_types::{Timestamp, TxnRefusal};

/// Asks for the first `count` of some keys that have a value and no owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The transaction.
    pub start_ts: Timestamp,
    /// The keys, in the order in which they are tried.
    pub keys: Vec<Key>,
    /// How many of them it wants.
    pub count: usize,
}

impl TxnCommand for Claim {
    type Params = claim_request::Owned;
    type Answer = Vec<Key>;

    fn write(&self, header: &Header, mut params: claim_request::Builder<'_>) {
        params.set_start_ts(self.start_ts.0);
        params.set_count(list_length(self.count));
        write_keys(params.reborrow().init_keys(list_length(self.keys.len())), &self.keys);
        header.write(params.init_header());
    }

    fn read(
        params: claim_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<InRegion<Self>, DecodeError> {
        check_length("the number of keys", params.get_keys()?.len(), KEYS_AT_ONCE_MAX)?;
        let claim = Self {
            start_ts: read_start_ts(params.get_start_ts())?,
            keys: read_keys(params.get_keys()?, limits)?,
            count: params.get_count() as usize,
        };
        InRegion::with_header(params.get_header()?, claim)
    }

    fn locator(&self) -> Option<RegionLocator> {
        self.keys.first().map(RegionLocator::of)
    }

    fn words(&self) -> usize {
        key_words(&self.keys)
    }
}

impl Payload for Vec<Key> {
    type Results = claim_answer::Owned;

    fn write(&self, results: claim_answer::Builder<'_>) {
        write_keys(results.init_keys(list_length(self.len())), self);
    }

    fn write_error(refusal: &TxnRefusal, results: claim_answer::Builder<'_>) {
        write_txn_error(results.init_error(), refusal);
    }

    fn read(results: claim_answer::Reader<'_>) -> Result<Result<Self, TxnRefusal>, DecodeError> {
        Ok(match results.which()? {
            claim_answer::Keys(keys) => Ok(read_keys(keys?, &RequestLimits::default())?),
            claim_answer::Error(error) => Err(read_txn_error(error?)?),
        })
    }

    fn words(&self) -> usize {
        key_words(self)
    }
}
