//! Snapshots that users keep beyond the retention.

use super::answer::Payload;
use super::error::{read_txn_error, write_txn_error};
use crate::convert::{DecodeError, millis32};
use crate::generated::txn_capnp::{hold_answer, hold_request};
use crate::interface::Call;
use crate::limits::RequestLimits;
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::time::Duration;

/// Takes, renews or releases the hold of a snapshot. It may be sent again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldCall {
    /// A random number. With the user and the timestamp, it names the hold.
    pub id: u64,
    /// The snapshot, or 0 for that of now.
    pub read_ts: Timestamp,
    /// Whether the hold ends.
    pub is_release: bool,
    /// The caller's user, or empty for an administrator. The caller's connection sets it.
    pub user: String,
}

impl Call for HoldCall {
    type Params = hold_request::Owned;
    type Answer = Result<Held, TxnRefusal>;

    fn write(&self, mut params: hold_request::Builder<'_>) {
        params.set_id(self.id);
        params.set_read_ts(self.read_ts.0);
        params.set_release(self.is_release);
        params.set_user(self.user.as_str());
    }

    fn read(params: hold_request::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        let user = params.get_user()?.to_str();
        let user = user.map_err(|_| Refusal::invalid("the user of a hold is no text"))?;
        Ok(Self {
            id: params.get_id(),
            read_ts: Timestamp(params.get_read_ts()),
            is_release: params.get_release(),
            user: user.to_owned(),
        })
    }
}

/// A snapshot that is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Its timestamp.
    pub read_ts: Timestamp,
    /// When the holder should renew it.
    pub renew_after: Duration,
}

impl Payload for Held {
    type Results = hold_answer::Owned;

    fn write(&self, results: hold_answer::Builder<'_>) {
        let mut held = results.init_held();
        held.set_read_ts(self.read_ts.0);
        held.set_renew_after_ms(millis32(self.renew_after));
    }

    fn write_error(refusal: &TxnRefusal, results: hold_answer::Builder<'_>) {
        write_txn_error(results.init_error(), refusal);
    }

    fn read(results: hold_answer::Reader<'_>) -> Result<Result<Self, TxnRefusal>, DecodeError> {
        Ok(match results.which()? {
            hold_answer::Held(held) => Ok(Self {
                read_ts: Timestamp(held.get_read_ts()),
                renew_after: Duration::from_millis(held.get_renew_after_ms().into()),
            }),
            hold_answer::Error(error) => Err(read_txn_error(error?)?),
        })
    }
}
