//! The client's errors in the words of the wire.

use crate::client::NO_WAY;
use pinion_capnp::txn::Failure;
use pinion_client::{ClientError, Error, Refusal};

/// The refusal of a forwarded call. `timedOut` would say that it may still be done.
pub(crate) fn of_forwarded(error: Error) -> Refusal {
    match error {
        Error::Refused(refusal) => refusal,
        error if error.is_undetermined() => Refusal::Undetermined,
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

/// The refusal of a hosted transaction's call.
pub(crate) fn of_hosted(error: Error) -> Failure {
    match error {
        Error::Txn(refusal) => refusal.into(),
        Error::Compute(error) => Failure::Compute(error),
        Error::Deadlock(deadlock) => Failure::Deadlock(deadlock),
        Error::TimedOut { .. } => Refusal::TimedOut.into(),
        other => of_forwarded(other).into(),
    }
}

/// Whether a refusal says only that the gateway has asked the wrong store or region.
pub(crate) fn is_about_the_way(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::RegionNotFound(_)
            | Refusal::KeyNotInRegion { .. }
            | Refusal::EpochNotMatch { .. }
            | Refusal::StoreNotMatch { .. }
            | Refusal::ClusterNotMatch { .. }
            | Refusal::ShuttingDown
    )
}

/// A call takes more bytes when it is forwarded. A message over the leader's limit would end the
/// connection, which other callers share.
pub(crate) fn check_size(got: usize, limit: usize) -> Result<(), Refusal> {
    if got <= limit {
        return Ok(());
    }
    let what = "the bytes of a call that is forwarded to its leaders".to_owned();
    Err(Refusal::TooLarge { what, limit: limit as u64, got: got as u64 })
}
