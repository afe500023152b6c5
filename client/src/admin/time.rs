//! Asks the stores for the cluster's time, by which raw keys and tokens expire.

use super::AdminClient;
use super::usage::failure_of;
use crate::Error;
use crate::call::Retry;
use pinion_runtime::{now, sleep};
use pinion_types::TimeBounds;
use std::time::Duration;

/// How long a doubt may last that ends by itself, as after a pause of all machines.
const DOUBT_MAX: Duration = Duration::from_secs(8);
const ASK_EVERY: Duration = Duration::from_millis(250);

impl AdminClient<'_> {
    /// The cluster's time, by which raw keys and tokens expire. Every user may ask.
    pub(crate) async fn time(&self) -> Result<TimeBounds, Error> {
        let make_try =
            async |retry: &Retry| self.try_time(retry.deadline).await.map_err(failure_of);
        self.calls.retry().run(make_try).await
    }

    /// The same, after a few seconds' wait for a doubt to end. A lasting doubt is no error.
    pub(crate) async fn settled_time(&self) -> Result<TimeBounds, Error> {
        let begun = now();
        loop {
            let time = self.time().await?;
            if time.is_certain() || begun.elapsed() >= DOUBT_MAX {
                return Ok(time);
            }
            sleep(ASK_EVERY).await;
        }
    }
}
