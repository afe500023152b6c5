//! Asks the stores for the cluster's time, by which raw keys and tokens expire.

use super::usage::failure_of;
use crate::call::Retry;
use crate::cluster::Cluster;
use crate::error::Error;
use pinion_capnp::admin::{AskCalendar, AskTime};
use pinion_capnp::{Client as Connection, ClientError};
use pinion_runtime::{Instant, now, sleep};
use pinion_types::TimeBounds;
use pinion_types::time::Calendar;
use std::time::Duration;

/// How long a doubt may last that ends by itself, as after a pause of all machines.
const DOUBT_MAX: Duration = Duration::from_secs(8);
const ASK_EVERY: Duration = Duration::from_millis(250);

#[doc(hidden)]
impl Cluster {
    /// The cluster's time, by which raw keys and tokens expire. Every user may ask.
    pub async fn time(&self) -> Result<TimeBounds, Error> {
        let make_try =
            async |retry: &Retry| self.try_time(retry.deadline).await.map_err(failure_of);
        self.retry().run(make_try).await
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

    /// When the timestamps were issued, from the GC safe point up to this call.
    pub async fn calendar(&self) -> Result<Calendar, Error> {
        self.administer(false, &AskCalendar).await
    }

    /// A store that is cut off, or has just been paused, may doubt a time that the others know.
    async fn try_time(&self, deadline: Instant) -> Result<TimeBounds, ClientError> {
        let ask = async |connection: &Connection| connection.ask(&AskTime).await;
        if let Some(home) = &self.known.dialer.home {
            let connection = self.store_connection(home.location.0).await?;
            let answer = self.known.timer.until(deadline, ask(&connection)).await;
            return answer.unwrap_or(Err(ClientError::TimedOut(self.options.call_timeout)));
        }
        let answers = self.ask_around(ask, |time| time.is_certain()).await?;
        let times = answers.into_iter().map(|(_, time)| time);
        let surest = times.min_by_key(|time| time.latest.since(time.earliest));
        surest.ok_or(ClientError::TimedOut(self.options.call_timeout))
    }
}
