//! The threads of a run. The first one leads through the phases. It gives each step to all threads,
//! itself included, and waits until all have done it.

use super::caller::Caller;
use super::share::Share;
use anyhow::Context as _;
use pinion_runtime::executor::{self, ExecutorConfig};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::spawn;
use pinion_runtime::time::timeout;
use pinion_types::CoreId;
use std::rc::Rc;
use std::time::Duration;

/// How long a thread waits for another to start. The machine reports a failed start only after all
/// its threads have ended.
const START_MAX: Duration = Duration::from_secs(30);

type Job = Box<dyn FnOnce(Rc<Caller>) + Send>;

/// Starts a thread for each core of `config`, and runs `lead` on the first one.
pub(super) fn run<T: Send + 'static>(
    config: &ExecutorConfig,
    lead: impl AsyncFnOnce(Threads) -> anyhow::Result<T> + Clone + Send + 'static,
) -> anyhow::Result<T> {
    let count = config.cpus.len();
    let (announce, announced) = flume::bounded(count);
    let thread = move |core: CoreId| async move {
        if core.0 > 0 {
            follow(&announce).await;
            return None;
        }
        Some(lead(Threads::gather(&announced, count).await?).await)
    };
    let results = executor::run(config, thread)
        .with_context(|| format!("cannot start the client with --threads {count}"))?;
    results.into_iter().flatten().next().context("the client's threads did not start in time")?
}

/// All threads, as the first one sees them. Dropping this ends the others.
pub(super) struct Threads {
    pub(super) own: Rc<Caller>,
    others: Vec<flume::Sender<Job>>,
}

impl Threads {
    async fn gather(announced: &flume::Receiver<flume::Sender<Job>>, count: usize) -> Option<Self> {
        let mut others = Vec::new();
        for _ in 1..count {
            let jobs = timeout(START_MAX, announced.recv_async()).await?.ok()?;
            // An empty job tells the other thread that this one has started.
            jobs.send(Box::new(drop)).ok()?;
            others.push(jobs);
        }
        Some(Self { own: Rc::default(), others })
    }

    /// Runs `step` on each thread, with the input for its share. Waits for all, even if one fails.
    pub(super) async fn each<I, T, F>(
        &self,
        step: fn(Rc<Caller>, I) -> F,
        mut input: impl FnMut(Share) -> I,
    ) -> anyhow::Result<Vec<T>>
    where
        I: Send + 'static,
        T: Send + 'static,
        F: Future<Output = anyhow::Result<T>> + 'static,
    {
        let count = self.others.len() as u64 + 1;
        let own = input(Share { index: 0, count });
        let mut answers = Vec::new();
        for (index, jobs) in (1..).zip(&self.others) {
            let (input, (reply, answer)) = (input(Share { index, count }), oneshot::channel());
            let job = move |caller| async move { drop(reply.send(step(caller, input).await)) };
            // If the thread has ended, its missing answer shows that.
            let _ = jobs.send(Box::new(move |caller| drop(spawn(job(caller)))));
            answers.push(answer);
        }
        let mut results = vec![step(self.own.clone(), own).await];
        for answer in answers {
            results.push(answer.await.context("a thread of the client has ended").flatten());
        }
        results.into_iter().collect()
    }
}

/// Takes jobs from the first thread until that ends.
async fn follow(announce: &flume::Sender<flume::Sender<Job>>) {
    // The queue gets one job for each step of the run.
    let (sender, jobs) = flume::unbounded();
    if announce.send(sender).is_err() || timeout(START_MAX, jobs.recv_async()).await.is_none() {
        return;
    }
    let caller = Rc::<Caller>::default();
    while let Ok(job) = jobs.recv_async().await {
        job(caller.clone());
    }
}
