//! Forwarding a raw call, and the client's errors in the words of the wire.

use crate::Gateway;
use crate::client::NO_WAY;
use pinion_capnp::raw::RegionOperations;
use pinion_capnp::{ClientError, RawAnswer, RawCall, RawRequest, Refusal};
use pinion_client::Error;
use pinion_shard::Shard;

pub(crate) async fn forward(gateway: Gateway, shard: Shard, request: RawRequest) -> RawAnswer {
    check_size(&request.call, gateway.message_bytes_max)?;
    let cluster = gateway.client.until(&shard, request.deadline).await?;
    drop(shard);
    let goes_in_steps = matches!(request.call, RawCall::DeleteRange { .. });
    cluster.call(request.call).await.map_err(|error| refusal_of(error, goes_in_steps))
}

/// A list takes more bytes when it is forwarded. A message over the leader's limit would end the
/// connection, which other callers share.
fn check_size(call: &RawCall, limit: usize) -> Result<(), Refusal> {
    let RawCall::Batch { operations, .. } = call else { return Ok(()) };
    let got: usize = operations.iter().map(RegionOperations::message_bytes_of).sum();
    if got <= limit {
        return Ok(());
    }
    let what = "the bytes of a list that is forwarded to its leaders".to_owned();
    Err(Refusal::TooLarge { what, limit: limit as u64, got: got as u64 })
}

/// A call that `goes_in_steps` may be done in some regions when its time is over.
fn refusal_of(error: Error, goes_in_steps: bool) -> Refusal {
    match error {
        Error::Refused(refusal) => refusal,
        Error::Undetermined(_) => Refusal::Undetermined,
        Error::TimedOut { .. } if goes_in_steps => Refusal::TimedOut,
        Error::TimedOut { last: ClientError::Refused(last), .. }
            if matches!(last, Refusal::NotLeader { .. } | Refusal::ServerBusy { .. }) =>
        {
            last
        }
        // Other refusals, such as `shuttingDown`, would seem to be about this store.
        Error::TimedOut { .. } => NO_WAY,
        other => Refusal::Internal(format!("the call was forwarded, and failed: {other}")),
    }
}
