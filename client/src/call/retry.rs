//! The deadline of a call, and the pauses between its tries: exponential backoff with jitter.

use super::sweeps::Sweeps;
use crate::routing::{Failure, PAUSE_MAX, Pause};
use crate::{ClientError, Error, Refusal};
use pinion_runtime::{Instant, compiled_once, now, random_u64, sleep};
use std::cell::Cell;
use std::time::Duration;

/// The first pause. Later ones double, up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// A store may ask for a longer pause, but its user's limit may be raised meanwhile.
const ASKED_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long an answer may take before others are asked.
pub(super) const DOUBT_AFTER: Duration = Duration::from_secs(1);
/// How long a store that is cut off keeps a call. Its clients connect anew after each refusal.
const GIVE_UP_AFTER: Duration = Duration::from_millis(50);
/// Tries in a row without a pause: each follows a refusal that said who to ask instead.
const AT_ONCE_MAX: u32 = 3;
/// Tries of a call that waits for its user's limit: an hour's worth or more, if the debt is large.
const LIMITED_TRIES_MAX: u32 = 3600;
/// How many times its timeout a call may spend on resolving the locks of dead transactions.
const RECOVERY_TIMEOUTS_MAX: u32 = 5;

/// A call's tries.
#[derive(Clone, Debug)]
pub(crate) struct Retry {
    /// How long all tries may take.
    pub(crate) timeout: Duration,
    /// When the call is over.
    pub(crate) deadline: Instant,
    /// When the first try began.
    begun: Instant,
    /// Tries that failed so far.
    pub(crate) tries: u32,
    /// Tries that took so long that others were asked.
    doubts: Cell<u32>,
    at_once: u32,
    pauses: u32,
    /// By how much the deadline may still move.
    extension: Duration,
    pub(crate) sweeps: Sweeps,
    /// Dead transactions whose locks the call has resolved.
    recovered: usize,
    /// What has held the call up last, and when.
    cause: Option<Box<(ClientError, Instant)>>,
}

impl Retry {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self::since(timeout, now())
    }

    /// Tries of a call whose first one has begun already.
    pub(crate) fn since(timeout: Duration, begun: Instant) -> Self {
        let extension = timeout.saturating_mul(RECOVERY_TIMEOUTS_MAX);
        Self { extension, ..Self::between(timeout, begun, begun + timeout) }
    }

    /// Tries of a call that is part of something which may take `timeout`, and ends at `deadline`.
    pub(crate) fn until(timeout: Duration, deadline: Instant) -> Self {
        Self::between(timeout, now(), deadline)
    }

    fn between(timeout: Duration, begun: Instant, deadline: Instant) -> Self {
        Self {
            timeout,
            deadline,
            begun,
            tries: 0,
            doubts: Cell::new(0),
            at_once: 0,
            pauses: 0,
            extension: Duration::ZERO,
            sweeps: Sweeps::default(),
            recovered: 0,
            cause: None,
        }
    }

    pub(crate) fn begun(&self) -> Instant {
        self.begun
    }

    /// Whether an answer may take longer than a batch waits for it.
    pub(crate) fn has_doubts(&self) -> bool {
        self.doubts.get() > 0
    }

    /// The time from the first try to the deadline.
    pub(crate) fn time(&self) -> Duration {
        self.deadline.since(self.begun)
    }

    /// Until when the call may resolve the locks of dead transactions.
    pub(crate) fn recovery_deadline(&self) -> Instant {
        self.deadline + self.extension
    }

    /// The call has resolved the locks of dead transactions since `begun`. That is progress: the
    /// time does not count, unless the caller has set the deadline, and pauses are short again.
    pub(crate) fn has_recovered(&mut self, transactions: usize, begun: Instant) {
        let spent = begun.elapsed().min(self.extension);
        self.extension = self.extension.saturating_sub(spent);
        self.deadline = self.deadline + spent;
        self.pauses = 0;
        self.recovered += transactions;
        let text = format!(
            "the locks of dead transactions are in the way; {} such transactions were resolved, \
             and another call goes on from there",
            self.recovered
        );
        self.cause = Some(Box::new((Refusal::invalid(text).into(), now())));
    }

    /// Until when an answer is waited for before others are asked who leads; longer each time, so
    /// that what takes long is answered too.
    pub(super) fn doubt_at(&self, sent: Instant) -> Instant {
        let doubts = self.doubts.replace(self.doubts.get() + 1);
        self.deadline.min(sent + DOUBT_AFTER * (1 << doubts.min(4)))
    }

    /// Gives the next answer twice the usual time, for a call that waits at its store.
    pub(crate) fn expect_wait(&self) {
        self.doubts.set(1);
    }

    /// An answer came before that.
    pub(super) fn answered(&self) {
        self.doubts.set(self.doubts.get().saturating_sub(1));
    }

    /// Makes tries until one succeeds, or the call is over.
    pub(crate) async fn run<T>(
        &mut self,
        mut make_try: impl AsyncFnMut(&Self) -> Result<T, Failure>,
    ) -> Result<T, Error> {
        loop {
            match make_try(self).await {
                Ok(value) => return Ok(value),
                Err(failure) => self.after(failure).await?,
            }
        }
    }

    /// Waits until the next try is due; an error ends the call.
    #[compiled_once(?Send)]
    pub(crate) async fn after(&mut self, failure: Failure) -> Result<(), Error> {
        let (why, pause) = match failure {
            Failure::Final(error) => return Err(error),
            Failure::Again(ClientError::Denied(why), _) => return Err(Error::Denied(why)),
            Failure::Again(why, pause) => (why, pause),
        };
        self.tries += 1;
        let wait = match pause {
            Pause::GiveUp => {
                sleep(GIVE_UP_AFTER.min(self.deadline.since(now()) / 2)).await;
                return Err(Error::TimedOut { after: self.timeout, last: Refusal::CutOff.into() });
            }
            // Stores with stale hints could send a call in a circle, so such tries are few.
            Pause::None if self.at_once < AT_ONCE_MAX => {
                self.at_once += 1;
                Duration::ZERO
            }
            Pause::None | Pause::Growing | Pause::ForLeader(_) | Pause::ForRegion(_) => {
                self.pause()
            }
            Pause::AtLeast(least) | Pause::ForLimit(least) => {
                self.pause().max(least.min(ASKED_PAUSE_MAX))
            }
        };
        if matches!(pause, Pause::ForLimit(_)) && self.tries < LIMITED_TRIES_MAX {
            self.deadline = now() + wait + self.timeout.max(2 * DOUBT_AFTER);
        }
        // A try that cannot end in time would only add load, or leave a write in doubt.
        if now() + wait + self.time_to_refuse(&pause) >= self.deadline {
            return Err(Error::TimedOut { after: self.timeout, last: self.cause_of(why) });
        }
        if wait > Duration::ZERO {
            self.at_once = 0;
            match pause {
                Pause::ForLeader(election) => election.wait(wait, self.deadline).await,
                Pause::ForRegion(key) => key.wait(wait, self.deadline).await,
                _ => sleep(wait).await,
            }
        }
        self.cause = Some(Box::new((why, now())));
        Ok(())
    }

    /// Ends a large write that a busy store has refused, if its next try would come too late. That
    /// may be behind a new write, which the store leaves unread for a third of the timeout.
    pub(crate) fn for_large_write(&self, failure: Failure) -> Failure {
        match failure {
            Failure::Again(
                last @ ClientError::Refused(Refusal::ServerBusy { .. }),
                Pause::AtLeast(pause),
            ) if now() + pause.min(ASKED_PAUSE_MAX) + self.timeout * 2 / 5 > self.deadline => {
                Failure::Final(Error::TimedOut { after: self.timeout, last })
            }
            other => other,
        }
    }

    /// How long a busy store may take to refuse the next try, judged by the last one. A write
    /// with less time would turn that refusal into an unknown outcome.
    fn time_to_refuse(&self, pause: &Pause) -> Duration {
        let (Pause::AtLeast(_) | Pause::ForLimit(_)) = pause else { return Duration::ZERO };
        let sent = self.cause.as_deref().map_or(self.begun, |(_, at)| *at);
        sent.elapsed().min(DOUBT_AFTER) * 5 / 4
    }

    /// Why the call has run out of time. A last try that had little time left says nothing by
    /// timing out.
    fn cause_of(&self, last: ClientError) -> ClientError {
        let is_late =
            matches!(last, ClientError::TimedOut(_) | ClientError::Refused(Refusal::TimedOut));
        match self.cause.as_deref() {
            Some((cause, _)) if is_late && self.had_little_time() => cause.clone(),
            _ => last,
        }
    }

    /// Whether the call was last held up shortly before its deadline.
    pub(crate) fn had_little_time(&self) -> bool {
        let little = DOUBT_AFTER.min(self.timeout / 2);
        self.cause.as_deref().is_some_and(|(_, at)| self.deadline.since(*at) < little)
    }

    /// The next pause: twice the one before, up to a bound, and then between half of that and all
    /// of it.
    fn pause(&mut self) -> Duration {
        let whole = (PAUSE_MIN * (1 << self.pauses.min(8))).min(PAUSE_MAX);
        self.pauses += 1;
        let micros = u64::try_from(whole.as_micros() / 2).unwrap_or(u64::MAX).max(1);
        whole / 2 + Duration::from_micros(random_u64() % micros)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim;

    #[test]
    fn a_busy_store_does_not_end_a_call_whose_caller_has_set_a_near_deadline() {
        let tried = sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let mut retry = Retry::until(Duration::from_secs(10), now() + DOUBT_AFTER);
                let retry_after = Duration::from_millis(20);
                let busy = Refusal::ServerBusy { retry_after }.into();
                retry.after(Failure::Again(busy, Pause::AtLeast(retry_after))).await
            })
        });
        assert!(tried.is_ok(), "{tried:?}");
    }
}
