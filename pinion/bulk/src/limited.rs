//! An import or an export of a user with a limit goes on at that rate, however slow it is.

use pinion_client::{Cluster, Error};
use pinion_runtime::{sleep, spawn};
use std::time::Duration;

/// How often the command asks whether its user has a limit. One may be set while it runs.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// A store gives a transaction no more time than this.
const TXN_TIMEOUT_MAX: Duration = Duration::from_mins(10);

/// Lets the client's calls wait beyond their timeout while its user has a limit on its rates.
pub(crate) fn wait_for_limits(client: &Cluster) {
    if !client.may_have_limit() {
        return;
    }
    let client = client.clone();
    drop(spawn(async move {
        loop {
            if let Ok(limit) = client.own_limit().await {
                let rate = limit.calls_per_second.or(limit.bytes_per_second);
                client.set_waits_for_limit(rate.is_some());
            }
            sleep(ASK_EVERY).await;
        }
    }));
}

/// Runs a transaction within `timeout`, and again with twice the time if a limit may have caused
/// its failure.
pub(crate) async fn with_enough_time<T>(
    client: &Cluster,
    mut timeout: Duration,
    run: impl AsyncFn(Duration) -> Result<T, Error>,
) -> Result<T, Error> {
    loop {
        match run(timeout).await {
            Err(error)
                if (error.is_retryable() || matches!(error, Error::TimedOut { .. }))
                    && client.waits_for_limit()
                    && timeout < TXN_TIMEOUT_MAX =>
            {
                timeout = timeout.max(ASK_EVERY) * 2;
            }
            done => return done,
        }
    }
}
