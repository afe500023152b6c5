//! The survey of the cluster for the probes of [`catch_up`] and [`budget`].
//!
//! Only the leaders know what a store lacks, so a thread asks them as `pinion cluster status` does.
//! A request starts such a survey unless one runs, and waits a second for it. A survey takes longer
//! if a store hangs, and the request is then answered from the previous one.
//!
//! Cost: one list of all regions for each survey, and nothing while nobody probes.

use super::budget::{self, Budget, Fitness, NO_ANSWER};
use super::catch_up;
use super::cores::ANSWER_MAX;
use super::source::Source;
use crate::health::Health;
use mio::Waker;
use pinion_runtime::Instant;
use pinion_runtime::executor::Io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::Duration;

/// How long a result serves further requests for the budget. Everybody may probe, however often.
const REUSE_MAX: Duration = Duration::from_secs(1);

/// What a probe asks about the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Question {
    CaughtUp,
    Budget,
}

/// The result of one survey.
struct Findings {
    /// Why the store has not caught up.
    lack: Option<String>,
    fitness: Fitness,
}

impl Findings {
    fn failed(why: String) -> Self {
        Self { lack: Some(why.clone()), fitness: Fitness::Unknown(why) }
    }
}

/// The status thread's end of the surveys.
pub(super) struct Surveyor {
    source: Source,
    waker: Arc<Waker>,
    running: Option<Receiver<Findings>>,
    /// When the last result arrived.
    ended: Option<Instant>,
    /// `None` once the store has caught up.
    lack: Option<String>,
    budget: Budget,
}

impl Surveyor {
    pub(super) fn new(source: Source, waker: Arc<Waker>) -> Self {
        let (lack, budget) = (Some(NO_ANSWER.to_owned()), Budget::default());
        Self { source, waker, running: None, ended: None, lack, budget }
    }

    /// Why the probe fails. `hears_majority` is the result of the store's own probes.
    pub(super) fn refusal(&self, question: Question, hears_majority: bool) -> Option<String> {
        match question {
            Question::CaughtUp => {
                self.lack.as_ref().map(|why| format!("the store has not caught up: {why}"))
            }
            Question::Budget => {
                self.budget.refusal(hears_majority, pinion_runtime::now()).map(str::to_owned)
            }
        }
    }

    /// Takes in the result of the survey, if it has ended.
    pub(super) fn receive(&mut self) {
        match self.running.as_ref().map(Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => {}
            Some(Ok(findings)) => self.end(findings),
            Some(Err(TryRecvError::Disconnected)) => {
                self.end(Findings::failed("the survey of the cluster has failed".to_owned()));
            }
        }
    }

    /// Returns whether the wait of a request that came at `since` is over.
    pub(super) fn refresh(&mut self, question: Question, since: Instant) -> bool {
        let is_known = self.ended.is_some_and(|ended| match question {
            Question::CaughtUp => self.lack.is_none() || ended >= since,
            Question::Budget => ended + REUSE_MAX >= since,
        });
        if is_known || self.source.store.get().is_none() {
            return true;
        }
        if self.running.is_none() {
            self.start();
        }
        self.running.is_none() || since.elapsed() >= ANSWER_MAX
    }

    fn start(&mut self) {
        let (source, waker) = (self.source.clone(), self.waker.clone());
        let (sender, result) = mpsc::channel();
        let started = std::thread::Builder::new().name("survey".to_owned()).spawn(move || {
            let findings = Io::Portable.block_on(Box::pin(survey(source)));
            // The status thread may have ended; ignore the errors.
            let _ = sender.send(findings.unwrap_or_else(|why| Findings::failed(why.to_string())));
            let _ = waker.wake();
        });
        match started {
            Ok(_) => self.running = Some(result),
            Err(error) => self.end(Findings::failed(format!("cannot start a thread: {error}"))),
        }
    }

    fn end(&mut self, findings: Findings) {
        let now = pinion_runtime::now();
        if self.lack.is_some() {
            self.lack = findings.lack;
        }
        self.budget.note(findings.fitness, now);
        (self.running, self.ended) = (None, Some(now));
    }
}

async fn survey(source: Source) -> Findings {
    let asked = async {
        let (store, cluster) = source.connect().await?;
        anyhow::Ok((store, Box::pin(Health::of(&cluster, ANSWER_MAX)).await?))
    };
    // Everybody may probe, and a refusal may quote a key.
    let Ok((store, health)) = asked.await else {
        return Findings::failed("no store lists its regions".to_owned());
    };
    let lacks_labels = source.lacks_labels.load(Ordering::Relaxed);
    Findings {
        lack: catch_up::check(store, &health, lacks_labels).err().map(|why| why.to_string()),
        fitness: budget::fitness(store, &health, lacks_labels),
    }
}
