//! How long a request to S3 may take, and which failures it is repeated after.
//!
//! `object_store` repeats no conditional write whose connection broke, no list that was cut off,
//! and no upload that S3 found too slow. So it makes only a few quick tries, which spare a long
//! list or download a new start, and [`repeat`] runs the whole operation again.

use futures_util::future::{Either, select};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::{Error, Result, RetryConfig, RetryError};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How long an operation is repeated after its first failure.
pub(super) const RETRY_MAX: Duration = Duration::from_mins(1);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// How long a server may send nothing.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The slowest link that carries all uploads in time: about 0.5 Mbit/s.
const BYTES_PER_SECOND_MIN: usize = 64 << 10;
/// The codes with which S3 refuses an upload that stalled or was damaged on its way.
const BROKEN_UPLOADS: [&str; 4] =
    ["RequestTimeout<", "IncompleteBody<", "BadDigest<", "XAmzContentSHA256Mismatch<"];

/// The time of a runtime.
pub(super) trait Clock {
    /// Starts a stopwatch. The function that it returns tells the time since then.
    fn stopwatch(&self) -> impl Fn() -> Duration;

    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;
}

/// The clock of the thread that runs the requests.
pub(super) struct TokioClock;

impl Clock for TokioClock {
    fn stopwatch(&self) -> impl Fn() -> Duration {
        let begun = tokio::time::Instant::now();
        move || begun.elapsed()
    }

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
        tokio::time::sleep(time)
    }
}

/// The tries that the library makes by itself.
pub(super) fn quick_tries() -> RetryConfig {
    RetryConfig { max_retries: 3, retry_timeout: SILENCE_MAX / 2, ..RetryConfig::default() }
}

/// Runs an operation, and runs it again while it fails for a passing reason.
pub(super) async fn repeat<T, F: Future<Output = Result<T>>>(
    clock: &impl Clock,
    operation: impl Fn() -> F,
) -> Result<T> {
    let mut since_first_failure = None;
    let mut pause = FIRST_PAUSE;
    loop {
        match operation().await {
            Err(error)
                if is_passing(&error)
                    && since_first_failure.get_or_insert_with(|| clock.stopwatch())()
                        < RETRY_MAX => {}
            done => return done,
        }
        clock.sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

/// Whether the same request may succeed later.
pub(super) fn is_passing(error: &Error) -> bool {
    let mut is_passing = false;
    for cause in std::iter::successors(Some(error as &dyn std::error::Error), |it| cause_of(*it)) {
        if let Some(request) = cause.downcast_ref::<RetryError>()
            && let Some(status) = request.status()
        {
            return is_passing_answer(status.as_u16(), request.body().unwrap_or_default());
        }
        if let Some(rustls::Error::InvalidCertificate(_)) = cause.downcast_ref() {
            return false;
        }
        let kind = cause.downcast_ref().map(HttpError::kind);
        is_passing |= kind.is_some_and(|kind| kind != HttpErrorKind::InvalidRequest);
    }
    is_passing
}

/// The `source` of an I/O error would skip the error that it wraps.
fn cause_of<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a (dyn std::error::Error + 'static)> {
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}

fn is_passing_answer(status: u16, body: &str) -> bool {
    match status {
        400 => BROKEN_UPLOADS.iter().any(|code| body.contains(code)),
        408 | 409 | 429 | 500 | 502..=599 => true,
        _ => false,
    }
}

/// The link that the uploads of a destination share.
#[derive(Default)]
pub(super) struct Link {
    /// Each upload under way has a clone.
    uploads: Arc<()>,
}

impl Link {
    /// Fails if an upload has no answer long after the slowest link would have carried it. Its
    /// real progress is unknown, because the buffers of sockets take megabytes at once.
    pub(super) async fn upload<T>(
        &self,
        clock: &impl Clock,
        mut bytes: usize,
        upload: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let uploads = Arc::clone(&self.uploads);
        let overdue = async {
            while bytes > 0 {
                let share = BYTES_PER_SECOND_MIN.div_ceil(Arc::strong_count(&uploads) - 1);
                bytes = bytes.saturating_sub(share);
                clock.sleep(Duration::from_secs(1)).await;
            }
            clock.sleep(SILENCE_MAX).await;
        };
        if let Either::Left((done, _)) = select(pin!(upload), pin!(overdue)).await {
            return done;
        }
        let why = io::Error::other("the upload got no answer in time");
        let source = Box::new(HttpError::new(HttpErrorKind::Timeout, why));
        Err(Error::Generic { store: "S3", source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use pinion_runtime::{now, sim, sleep};

    struct Simulated;

    impl Clock for Simulated {
        fn stopwatch(&self) -> impl Fn() -> Duration {
            let begun = now();
            move || begun.elapsed()
        }

        fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
            sleep(time)
        }
    }

    /// Runs `work` in virtual time, and returns the seconds that it took too.
    fn timed<T: Send>(work: impl AsyncFnOnce() -> T + Send) -> (T, u64) {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let elapsed = Simulated.stopwatch();
                (work().await, elapsed().as_secs())
            })
        })
    }

    fn broken(why: impl std::error::Error + Send + Sync + 'static) -> Error {
        let source = Box::new(HttpError::new(HttpErrorKind::Connect, io::Error::other(why)));
        Error::Generic { store: "S3", source }
    }

    #[test]
    fn a_passing_failure_is_repeated_for_a_whole_minute_and_a_lasting_one_never() {
        let reset = || broken(io::Error::from(io::ErrorKind::ConnectionReset));
        let (done, seconds) =
            timed(async || repeat(&Simulated, async || Err::<(), _>(reset())).await);
        assert!(done.is_err() && (60..=64).contains(&seconds), "{seconds}");
        let untrusted = || broken(rustls::Error::from(rustls::CertificateError::UnknownIssuer));
        let lasting = async || Err::<(), _>(untrusted());
        assert_eq!(timed(async || repeat(&Simulated, lasting).await).1, 0);
    }

    #[test]
    fn uploads_share_a_slow_link_and_one_without_an_answer_ends() {
        // At 1 Mbit/s, 16 files of 4 MiB take 9 minutes.
        let slow = async |_| {
            sleep(Duration::from_mins(9)).await;
            Ok(())
        };
        let (done, _) = timed(async || {
            let link = Link::default();
            join_all((0..16).map(|it| link.upload(&Simulated, 4 << 20, slow(it)))).await
        });
        assert!(done.iter().all(Result::is_ok));
        let (done, seconds) = timed(async || {
            Link::default().upload(&Simulated, 100, std::future::pending::<Result<()>>()).await
        });
        assert!(is_passing(&done.unwrap_err()) && seconds == 31, "{seconds}");
    }
}
