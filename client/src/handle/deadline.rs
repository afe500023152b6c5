//! Calls with a timeout of their own. It also covers their wait in the client's queue.

use super::Client;
use crate::{Cluster, Error, TxnOptions};
use pinion_runtime::{Instant, now};
use std::time::Duration;

/// A call shares a list with earlier ones, if that costs it at most this part of its time.
const SHARED_PARTS: u32 = 32;

/// When a call must have ended.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    pub(super) at: Instant,
    timeout: Duration,
}

/// # A timeout for some calls
impl Client {
    /// Returns a clone whose calls have this timeout, in place of
    /// [`call_timeout`](crate::Options::call_timeout). It is as cheap as any clone.
    ///
    /// The time begins when a call is first polled, and includes any wait behind other calls. A
    /// scan has it for each page, and a transaction has it unless its own is shorter. It does not
    /// apply to the wait for a lock or for a watch's events, nor to held leases.
    ///
    /// Unlike a timer of your executor, it tells whether a late write was sent: see
    /// [`put`](Self::put).
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, ErrorKind};
    /// use std::time::{Duration, Instant};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let deadline = Instant::now() + Duration::from_secs(60);
    /// let left = deadline.saturating_duration_since(Instant::now());
    /// client.with_timeout(left).put(ColumnFamily::Default, b"a", b"1", None).await?;
    ///
    /// let late = client.with_timeout(Duration::ZERO).delete(ColumnFamily::Default, b"a").await;
    /// assert_eq!(late.unwrap_err().kind(), ErrorKind::TimedOut);
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }

    pub(super) fn without_timeout(&self) -> Self {
        Self { timeout: None, ..self.clone() }
    }

    /// The deadline of a call that begins now.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Deadline> {
        self.timeout.map(|timeout| Deadline { at: now() + timeout, timeout })
    }

    #[inline]
    pub(crate) fn within_timeout(&self, mut options: TxnOptions) -> TxnOptions {
        options.timeout = options.timeout.min(self.timeout.unwrap_or(Duration::MAX));
        options
    }
}

impl Deadline {
    /// The client for a call that starts now.
    pub(super) fn limit(deadline: Option<Self>, cluster: &Cluster) -> Result<Cluster, Error> {
        let Some(deadline) = deadline else { return Ok(cluster.clone()) };
        match deadline.at.since(now()) {
            Duration::ZERO => Err(deadline.error()),
            left => Ok(cluster.with_timeout(left)),
        }
    }

    /// The error of a call that has not started.
    pub(super) fn error(self) -> Error {
        Error::timed_out(self.timeout)
    }

    /// Whether a call may take the deadline of a list for its own.
    pub(super) fn may_share(own: Option<Self>, list: Option<Self>) -> bool {
        let Some(own) = own else { return list.is_none() };
        let Some(list) = list else { return false };
        list.at <= own.at && own.at.since(list.at) <= own.timeout.min(list.timeout) / SHARED_PARTS
    }
}
