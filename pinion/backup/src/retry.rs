//! Trying a call again after the client has given up on it. Hours of work should not end because
//! one region had no leader for a while.

use pinion_client::{ClientError, Error, Refusal, TxnRefusal};
use std::io::ErrorKind;
use std::time::Duration;

/// Tries of one call at most. Each may take the client's call timeout.
const TRIES_MAX: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// Runs a call that may be done twice, and runs it again while it fails for a passing reason.
pub(crate) async fn patiently<T>(call: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    for tries in 0..TRIES_MAX - 1 {
        match call().await {
            Err(error) if is_passing(&error) => {}
            done => return done,
        }
        pinion_runtime::sleep(FIRST_PAUSE * (1 << tries)).await;
    }
    call().await
}

/// Whether a destination cannot be reached or is overloaded, and may serve again later.
pub(crate) fn is_outage(error: &crate::Error) -> bool {
    let crate::Error::Storage { error, .. } = error else { return false };
    matches!(
        error.kind(),
        ErrorKind::TimedOut
            | ErrorKind::NotConnected
            | ErrorKind::ConnectionAborted
            | ErrorKind::ConnectionReset
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::StaleNetworkFileHandle
    )
}

/// Whether the same call may succeed later.
pub(crate) fn is_passing(error: &Error) -> bool {
    match error {
        Error::Failed(ClientError::Unimplemented(_)) | Error::Txn(TxnRefusal::TooOld(_)) => false,
        Error::Refused(refusal) => !matches!(
            refusal,
            Refusal::DiskFull
                | Refusal::InvalidArgument(_)
                | Refusal::QuotaExceeded { .. }
                | Refusal::TooLarge { .. }
                | Refusal::ClusterNotMatch { .. }
        ),
        Error::TimedOut { .. } | Error::Failed(_) => true,
        error => error.is_undetermined() || error.is_retryable(),
    }
}
