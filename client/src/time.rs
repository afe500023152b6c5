//! The cluster's time, for commands that turn dates into times to live and back. They never use
//! their machine's clock, which may be wrong, nor a timestamp, which may lag.

use crate::retry::Retry;
use crate::usage::failure_of;
use crate::{ClientError, Cluster, Error, Refusal};
use pinion_capnp::Client as Connection;
use pinion_capnp::admin::{AskCalendar, AskTime};
use pinion_runtime::{Instant, now, sleep};
use pinion_types::time::Calendar;
use pinion_types::{ClusterTime, TimeBounds};
use std::cell::Cell;
use std::time::Duration;

/// How long a doubt may last that ends by itself, as after a pause of all machines.
const DOUBT_MAX: Duration = Duration::from_secs(8);
const ASK_EVERY: Duration = Duration::from_millis(250);
/// How long a command waits for a date that may or may not have passed.
const DATE_WAIT_MAX: Duration = Duration::from_secs(30);

/// The cluster's time for a command that writes keys with dates of expiry.
#[derive(Debug, Default)]
pub struct ExpiryClock {
    /// Whether the last reading was in doubt. Only a new doubt is worth waiting for.
    is_in_doubt: Cell<bool>,
}

impl ExpiryClock {
    /// Reads a time that has surely come, and that has passed each of `expiries` which may be over.
    /// So a key that expires later is alive, and one that does not has expired.
    ///
    /// # Errors
    /// If the stores' clocks differ so much that waiting cannot decide about one of the dates.
    pub async fn read(
        &self,
        cluster: &Cluster,
        expiries: &[ClusterTime],
    ) -> Result<ClusterTime, Error> {
        let time = if self.is_in_doubt.get() {
            cluster.time().await?
        } else {
            cluster.settled_time().await?
        };
        self.is_in_doubt.set(!time.is_certain());
        let undecided = expiries.iter().filter(|expiry| **expiry <= time.latest).max();
        let wait = undecided.map_or_default(|expiry| expiry.since(time.earliest));
        if time.is_certain() || wait.is_zero() {
            return Ok(time.earliest);
        }
        if wait > DATE_WAIT_MAX {
            let seconds = time.latest.since(time.earliest).as_secs();
            return Err(Refusal::invalid(format!(
                "the stores' clocks differ by {seconds} s, so the cluster cannot tell whether a \
                 key has expired: start the stores that are down, or set the clocks right"
            ))
            .into());
        }
        sleep(wait).await;
        Ok(time.earliest.plus(wait))
    }
}

#[doc(hidden)]
impl Cluster {
    /// The cluster's time, by which raw keys and tokens expire. Every user may ask.
    pub async fn time(&self) -> Result<TimeBounds, Error> {
        let make_try =
            async |retry: &Retry| self.try_time(retry.deadline).await.map_err(failure_of);
        self.retry().run(make_try).await
    }

    /// The same, after a few seconds' wait for a doubt to end. A lasting doubt is no error.
    async fn settled_time(&self) -> Result<TimeBounds, Error> {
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
