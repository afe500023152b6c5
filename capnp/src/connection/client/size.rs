//! Refuses a call that is larger than the store's messages. The store would close the connection,
//! and the caller would try again without learning why.

use super::connection::{Response, Target};
use super::{Client, ClientError, answer};
use crate::connection::methods::{PINION, PINION_LIMITS};
use crate::convert::too_large;
use crate::generated::pinion_capnp::pinion::limits_results;
use crate::interface::{MESSAGE_WORDS, Message};
use capnp_rpc::rpc_capnp::payload;
use pinion_types::Oversized;

pub(super) const LIMITS: Target =
    Target { interface: PINION, method: PINION_LIMITS, read: read_limit };

impl Client {
    /// Asks how large a message may be.
    pub async fn message_bytes_max(&self) -> Result<usize, ClientError> {
        let pending = self.handle.0.call(self.pinion, LIMITS, MESSAGE_WORDS, |_| {})?;
        answer(self.wait(pending).await?)
    }
}

/// Refuses a message that exceeds a store's limit.
#[cold]
pub(super) fn check(message: &Message, limit: usize) -> Result<(), ClientError> {
    match 8 * capnp::serialize::compute_serialized_size_in_words(message) {
        bytes if bytes > limit => {
            Err(too_large(Oversized::other("the bytes of a call"), limit, bytes).into())
        }
        _ => Ok(()),
    }
}

/// Reads how large a message may be.
fn read_limit(_: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    let limits: limits_results::Reader<'_> = payload.get_content().get_as()?;
    let bytes = usize::try_from(limits.get_message_bytes_max()).unwrap_or(usize::MAX);
    Ok(Response::Answer(Box::new(bytes)))
}
