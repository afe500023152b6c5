//! The losses of files that a core has noticed while it runs.

use pinion_engine::Error;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, Notify, now, wall_clock};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// How long a repair may take before writes are refused. Too short: callers get errors from a store
/// that is about to be whole. Too long: it acknowledges writes while a start would be refused.
const GRACE: Duration = Duration::from_secs(2);
/// Files of one loss that the log names.
const NAMED_MAX: u64 = 20;

#[derive(Default)]
pub(crate) struct FileLosses {
    present: RefCell<Option<Loss>>,
    count: Cell<u64>,
    /// When the last loss was noticed, and its first file.
    last: RefCell<Option<String>>,
    is_stopping: Cell<bool>,
    /// What the last look before the stop has left unrepaired, once it has ended.
    ended: RefCell<Option<Result<(), String>>>,
    changed: Notify,
    /// The log has entries that a flush must replace.
    entries_lost: Notify,
}

/// A loss that is not repaired yet.
struct Loss {
    since: Instant,
    first: String,
    reports: u64,
    /// Why the repair has failed, if it has.
    failure: Option<String>,
}

impl FileLosses {
    /// Notes that a file is gone.
    pub(crate) fn note(&self, what: &str) {
        let mut present = self.present.borrow_mut();
        let loss = present.get_or_insert_with(|| {
            self.count.update(|count| count + 1);
            self.last.replace(Some(format!("at {}: {what}", pinion_security::utc(wall_clock()))));
            Loss { since: now(), first: what.to_owned(), reports: 0, failure: None }
        });
        // Each look finds the files again that it cannot restore.
        let is_known = loss.failure.is_some() || (loss.reports > 0 && what == loss.first);
        loss.reports += 1;
        if !is_known && loss.reports <= NAMED_MAX {
            log::error!("while the store runs, {what}");
        }
    }

    /// Notes why the present loss cannot be repaired. Does nothing if there is none.
    pub(crate) fn note_failure(&self, error: &Error) {
        let mut present = self.present.borrow_mut();
        let Some(loss) = present.as_mut() else { return };
        if loss.failure.replace(error.to_string()).is_none() {
            log::error!(
                "the store cannot restore its files, and refuses writes until it can: {error}. Its \
                 open files may be the only copy, so take a backup before you stop it"
            );
        }
    }

    /// Notes that a look at all files has found them durable.
    pub(crate) fn note_repaired(&self) {
        if let Some(loss) = self.present.take() {
            log::warn!("the repair of lost files has ended after {:.1?}", loss.since.elapsed());
        }
    }

    /// For how long the present loss is known.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.present.borrow().as_ref().map(|loss| loss.since.elapsed())
    }

    /// From when on the present loss is a reason to refuse writes, and that reason.
    pub(crate) fn refusal(&self) -> Option<(Instant, String)> {
        let present = self.present.borrow();
        let Loss { since, first, failure, .. } = present.as_ref()?;
        Some(match failure {
            None => (*since + GRACE, format!("{first}, and is not restored yet")),
            Some(failure) if failure == first => (*since, first.clone()),
            Some(failure) => (*since, format!("{first}, and the repair fails: {failure}")),
        })
    }

    /// That reason, if its time has come.
    pub(crate) fn fault(&self) -> Option<String> {
        self.refusal().filter(|(from, _)| now() >= *from).map(|(_, why)| why)
    }

    /// The number of losses since the start.
    pub(crate) fn losses(&self) -> u64 {
        self.count.get()
    }

    /// The last of them, for people.
    pub(crate) fn last(&self) -> Option<String> {
        self.last.borrow().clone()
    }

    /// Wakes the task that drops the log entries whose files are gone.
    pub(crate) fn note_lost_entries(&self) {
        self.entries_lost.notify();
    }

    pub(crate) fn until_entries_lost(&self) -> impl Future<Output = ()> {
        self.entries_lost.wait()
    }

    /// Has the watch look at all files and end. Waits for `time` at most, unless it finds a loss.
    ///
    /// # Errors
    /// If a loss stays.
    pub(crate) async fn look_once_more(&self, time: Duration) -> Result<(), Error> {
        self.is_stopping.set(true);
        self.changed.notify();
        if timeout(time, self.until_ended()).await.is_none() && self.age().is_none() {
            log::info!("the stop has no time to check all files");
            return Ok(());
        }
        self.until_ended().await
    }

    async fn until_ended(&self) -> Result<(), Error> {
        loop {
            if let Some(ended) = self.ended.borrow().clone() {
                return ended.map_err(|cause| Error::FilesLost { cause });
            }
            self.changed.notified().await;
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// Waits until the last look is asked for.
    pub(crate) async fn until_stopping(&self) {
        while !self.is_stopping() {
            self.changed.notified().await;
        }
    }

    /// The watch has ended.
    pub(crate) fn end(&self) {
        let warn = |(_, why)| Err(format!("the store stops without all its files: {why}"));
        self.ended.replace(Some(self.refusal().map_or(Ok(()), warn)));
        self.changed.notify();
    }
}
