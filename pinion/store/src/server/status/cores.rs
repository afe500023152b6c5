//! The latest report of each core.
//!
//! A core is asked again only after it has answered. So its reports arrive in order, requests that
//! come together share one, and nothing piles up for a core that stalls. Every page is made from
//! the latest reports, so no counter falls from one page to the next.

use mio::Waker;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Instant, now, spawn};
use pinion_shard::{CoreReport, Shard};
use pinion_types::CoreId;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// How long a core may take to report.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(1);

/// The cores' end of the exchange.
#[derive(Clone)]
pub(in crate::server) struct Reporter {
    /// It holds one answer of each core at most.
    answers: mpsc::Sender<Answer>,
    waker: Arc<Waker>,
}

struct Answer {
    made: Instant,
    report: CoreReport,
    ask_again: oneshot::Sender<()>,
}

impl Reporter {
    /// Reports now, and from now on whenever the core is asked. The first report of core 0 says
    /// that the store has started.
    pub(in crate::server) fn start(self, shard: &Shard) {
        let (shard, mut asked) = (shard.clone(), self.report(shard));
        spawn(async move {
            while asked.await.is_ok() {
                asked = self.report(&shard);
            }
        });
    }

    fn report(&self, shard: &Shard) -> oneshot::Receiver<()> {
        let (ask_again, asked) = oneshot::channel();
        // If the thread has ended, `asked` is canceled.
        let _ = self.answers.send(Answer { made: now(), report: shard.report(), ask_again });
        let _ = self.waker.wake();
        asked
    }
}

/// The status thread's end of the exchange.
pub(super) struct Cores {
    answers: mpsc::Receiver<Answer>,
    cores: Vec<CoreState>,
}

#[derive(Default)]
struct CoreState {
    report: Option<CoreReport>,
    made: Instant,
    /// `None` while the core owes an answer.
    ask: Option<oneshot::Sender<()>>,
}

impl Cores {
    pub(super) fn new(count: usize, waker: Arc<Waker>) -> (Self, Reporter) {
        let (sender, answers) = mpsc::channel();
        let cores = std::iter::repeat_with(CoreState::default).take(count).collect();
        (Self { answers, cores }, Reporter { answers: sender, waker })
    }

    /// Takes in the reports that have arrived.
    pub(super) fn receive(&mut self) {
        for Answer { made, report, ask_again } in self.answers.try_iter() {
            let core = usize::from(report.core.0);
            self.cores[core] = CoreState { report: Some(report), made, ask: Some(ask_again) };
        }
    }

    /// Asks the cores whose reports are older than `since`. Returns whether the wait is over: all
    /// have reported, the others count as stalled, or the store has not started yet.
    pub(super) fn refresh(&mut self, since: Instant) -> bool {
        if self.first().is_none() {
            return true;
        }
        let (is_late, mut is_complete) = (since.elapsed() >= ANSWER_MAX, true);
        for core in self.cores.iter_mut().filter(|core| core.made < since) {
            is_complete = false;
            match (core.ask.take(), &mut core.report) {
                // A core that has ended does not answer, like one that stalls.
                (Some(ask), _) => drop(ask.send(())),
                (None, Some(report)) if is_late => report.set_stalled(),
                (None, _) => {}
            }
        }
        is_complete || is_late
    }

    /// The report of core 0; `None` while the store starts.
    pub(super) fn first(&self) -> Option<&CoreReport> {
        self.cores.first()?.report.as_ref()
    }

    /// Every core with its latest report.
    pub(super) fn reports(&self) -> impl Iterator<Item = (CoreId, Option<&CoreReport>)> {
        self.cores.iter().zip(0..).map(|(core, id)| (CoreId(id), core.report.as_ref()))
    }
}
