//! Blocking work on files, on the helper thread of glommio's executor.
//!
//! The thread does its jobs in their order. A job sends its result straight to its task, because
//! glommio reports the end of a job only when its reactor runs. That happens now and then, and
//! frees glommio's records of the jobs.

use crate::task::Work;
use futures_channel::oneshot;
use rustix::thread::{CpuSet, sched_setaffinity};
use std::cell::Cell;
use std::io;
use std::time::Duration;

/// Finished jobs after which the reactor runs.
const FINISHED_MAX: usize = 32;
/// How often a core that ends looks whether its helper thread is still at work.
const END_WAIT: Duration = Duration::from_millis(1);

thread_local! {
    /// Jobs whose end glommio has not reported.
    static OPEN: Cell<usize> = const { Cell::new(0) };
    /// Jobs that have sent their results since the reactor last ran.
    static FINISHED: Cell<usize> = const { Cell::new(0) };
    /// The core's work is done, so no job begins.
    static HAS_ENDED: Cell<bool> = const { Cell::new(false) };
}

/// Does `work` on the core's helper thread. It is done to its end, even if nobody waits for it.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if HAS_ENDED.get() {
        return std::future::pending().await;
    }
    let (answer, answered) = oneshot::channel();
    submit(Box::new(move || drop(answer.send(work()))));
    // In a task, so that the job is counted even if the caller has gone.
    let result = crate::spawn(async {
        let result = answered.await;
        FINISHED.set(FINISHED.get() + 1);
        result
    });
    result.await.unwrap_or_else(|_| Err(io::Error::other("the helper thread panicked")))
}

fn submit(job: Box<dyn FnOnce() + Send>) {
    OPEN.set(OPEN.get() + 1);
    crate::spawn(async {
        glommio::executor().spawn_blocking(job).await;
        OPEN.set(OPEN.get() - 1);
    });
}

/// Whether glommio's reactor must run now.
pub(super) fn take_need_of_reactor() -> bool {
    FINISHED.get() >= FINISHED_MAX && FINISHED.take() > 0
}

/// Does a core's `work` with the helper thread on `cpus`, and then waits for that thread's jobs.
/// The thread panics if the executor is gone before them.
pub(super) async fn beside(work: Work, cpus: Option<CpuSet>) {
    HAS_ENDED.set(false);
    OPEN.set(0);
    if let Some(cpus) = cpus {
        // If this fails, the thread shares the core's processor, which is only slower.
        submit(Box::new(move || _ = sched_setaffinity(None, &cpus)));
    }
    work.await;
    HAS_ENDED.set(true);
    while OPEN.get() > 0 {
        FINISHED.set(FINISHED_MAX);
        crate::sleep(END_WAIT).await;
    }
}
