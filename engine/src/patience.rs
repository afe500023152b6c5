//! Steps that fail because something is short are tried again until they succeed.
//!
//! A store can be without file descriptors, space on the disk or a directory for a moment. A step
//! that must be done all the same waits for that moment to pass. The caller sees to it that a step
//! that has failed can be done again from its beginning.

use crate::Error;
use pinion_runtime::Instant;
use pinion_types::small_map::SmallMap;
use std::cell::RefCell;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

/// The pause after the first failure, and the longest.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How long a shortage is named that nobody has noted again.
const NAMED_FOR: Duration = Duration::from_secs(10);

/// The steps of a core that wait for something that is short. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ShortageWaits(Rc<RefCell<Waiting>>);

#[derive(Debug, Default)]
struct Waiting {
    /// For each step, by its number: why it waits, and when this note expires, if it does.
    steps: SmallMap<u64, (String, Option<Instant>)>,
    next: u64,
    /// The number of the last note of [`ShortageWaits::report`], for each kind of work.
    reported: SmallMap<&'static str, u64>,
}

impl Waiting {
    fn add(&mut self, why: String, expires: Option<Instant>) -> u64 {
        let number = self.next;
        self.next += 1;
        self.steps.insert(number, (why, expires));
        number
    }
}

/// A step that waits, until this is dropped.
#[derive(Debug)]
pub struct WaitingStep {
    patience: ShortageWaits,
    number: u64,
}

impl Drop for WaitingStep {
    fn drop(&mut self) {
        self.patience.0.borrow_mut().steps.remove(&self.number);
    }
}

impl ShortageWaits {
    /// Notes that a step waits, and why. The note expires after 10 s, unless the step fails again
    /// and the caller makes a new one: perhaps nobody needs the step any more, and so nobody would
    /// find out that it could succeed.
    pub fn note(&self, why: String) -> WaitingStep {
        self.insert(why, Some(pinion_runtime::now() + NAMED_FOR))
    }

    /// Reports a failure of `work` that something else repeats, such as another store. It is named
    /// for 10 s, and logged unless the one before is still named.
    pub(crate) fn report(&self, work: &'static str, cause: &dyn Display) {
        let (now, why) = (pinion_runtime::now(), format!("{work} has to wait: {cause}"));
        let mut waiting = self.0.borrow_mut();
        let earlier = waiting.reported.remove(work).and_then(|it| waiting.steps.remove(&it));
        if earlier.is_none_or(|(_, expires)| expires <= Some(now)) {
            log::warn!("{why}");
        }
        let number = waiting.add(why, Some(now + NAMED_FOR));
        waiting.reported.insert(work, number);
    }

    /// Reports the error of a file operation in this way. The engine names a full disk by itself.
    pub fn report_failure(&self, work: &'static str, error: &Error) {
        if matches!(error, Error::Io { .. }) && !error.is_disk_full() {
            self.report(work, error);
        }
    }

    fn insert(&self, why: String, expires: Option<Instant>) -> WaitingStep {
        let number = self.0.borrow_mut().add(why, expires);
        WaitingStep { patience: self.clone(), number }
    }

    /// Why steps wait at the moment, the oldest first.
    pub(crate) fn reasons(&self) -> Vec<String> {
        let now = pinion_runtime::now();
        let waiting = self.0.borrow();
        let present = waiting.steps.values().filter(|(_, end)| end.is_none_or(|end| now < end));
        present.map(|(why, _)| why.clone()).collect()
    }

    /// Does `step`, and again after growing pauses while its error [may pass](Error::may_pass) and
    /// `is_over` does not say that nobody needs the step any more. Failures are logged as those of
    /// `what`.
    ///
    /// # Errors
    /// The last error of the step, if it cannot pass or the step is not needed any more.
    pub async fn wait_for<T>(
        &self,
        what: impl Display,
        is_over: impl Fn() -> bool,
        mut step: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut failures: u32 = 0;
        let mut noted: Option<WaitingStep> = None;
        loop {
            let error = match step().await {
                Err(error) if error.may_pass() && !is_over() => error,
                ended => {
                    if ended.is_ok() && failures > 0 {
                        log::warn!("{what} is done, after {failures} attempts that failed");
                    }
                    return ended;
                }
            };
            failures = failures.saturating_add(1);
            if failures.is_power_of_two() {
                let why = format!("{what} has to wait, and is tried again: {error}");
                log::warn!("{why}");
                drop(noted.replace(self.insert(why, None)));
            }
            let pause = PAUSE_MIN * (1 << failures.min(8));
            pinion_runtime::sleep(pause.min(PAUSE_MAX)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim;
    use std::cell::Cell;
    use std::io;
    use std::path::Path;

    fn no_descriptors() -> Error {
        Error::io(Path::new("table"), io::Error::from_raw_os_error(24))
    }

    #[test]
    fn what_the_system_will_never_do_is_tried_once() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                // EINVAL, EFBIG, ENOSYS and EOPNOTSUPP.
                let errors = [22, 27, 38, 95].map(io::Error::from_raw_os_error);
                for error in errors.into_iter().chain([io::ErrorKind::InvalidInput.into()]) {
                    let mut error = Some(Error::io(Path::new("table"), error));
                    let step = async || Err::<(), _>(error.take().expect("one attempt"));
                    assert!(
                        ShortageWaits::default().wait_for("a step", || false, step).await.is_err()
                    );
                }
            });
        });
    }

    #[test]
    fn repeated_failures_of_one_work_are_named_once_and_expire() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let patience = ShortageWaits::default();
                for _ in 0..100 {
                    patience.report_failure("a removal", &no_descriptors());
                    pinion_runtime::sleep(NAMED_FOR / 2).await;
                    assert_eq!(patience.reasons().len(), 1);
                }
                pinion_runtime::sleep(NAMED_FOR).await;
                assert_eq!(patience.reasons(), [] as [String; 0]);
                assert_eq!(patience.0.borrow().steps.len(), 1);
            });
        });
    }

    #[test]
    fn a_shortage_is_waited_for_and_damage_is_not() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let (tries, patience) = (Cell::new(0), ShortageWaits::default());
                let step = async || {
                    tries.set(tries.get() + 1);
                    // Only the present failure is told, not each one before it.
                    assert_eq!(patience.reasons().len(), usize::from(tries.get() > 1));
                    if tries.get() < 5 { Err(no_descriptors()) } else { Ok(tries.get()) }
                };
                assert_eq!(patience.wait_for("a step", || false, step).await.unwrap(), 5);
                assert_eq!(patience.reasons(), [] as [String; 0]);
                let damaged = async || Err::<(), _>(Error::corrupt(Path::new("table"), 0, "torn"));
                assert!(patience.wait_for("a step", || false, damaged).await.is_err());
                let short = async || Err::<(), _>(no_descriptors());
                let unneeded = patience.wait_for("a step that nobody needs", || true, short);
                assert!(unneeded.await.is_err());
                let _noted = patience.note("a step that may not be tried again".to_owned());
                assert_eq!(patience.reasons().len(), 1);
                pinion_runtime::sleep(NAMED_FOR).await;
                assert_eq!(patience.reasons(), [] as [String; 0]);
            });
        });
    }
}
