//! Blocking work on files, on the helper thread of glommio's executor.
//!
//! The thread does its jobs in their order. A job sends its result straight to its task, because
//! glommio reports the end of a job only when its reactor runs. That happens now and then, and
//! frees glommio's records of the jobs.

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use rustix::thread::{CpuSet, sched_setaffinity};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;

/// Finished jobs after which the reactor runs.
const FINISHED_MAX: usize = 32;

thread_local! {
    /// Jobs whose end glommio has not reported, the oldest first.
    static OPEN: RefCell<VecDeque<LocalBoxFuture<'static, ()>>> = RefCell::default();
    /// Jobs that have sent their results since the reactor last ran.
    static FINISHED: Cell<usize> = const { Cell::new(0) };
}

/// Does `work` on the core's helper thread. It is done to its end, even if nobody waits for it.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (answer, answered) = oneshot::channel();
    submit(Box::new(move || drop(answer.send(work()))));
    // In a task, so that the job is counted even if the caller has gone.
    let result = crate::spawn(async {
        let result = answered.await.expect("the helper thread does not panic");
        FINISHED.set(FINISHED.get() + 1);
        result
    });
    result.await
}

fn submit(job: Box<dyn FnOnce() + Send>) {
    let mut job = glommio::executor().spawn_blocking(job).boxed_local();
    // The first poll queues the job.
    if job.as_mut().now_or_never().is_none() {
        OPEN.with_borrow_mut(|open| open.push_back(job));
    }
}

/// Moves the helper thread of a new executor to `cpus`.
pub(super) fn begin(cpus: Option<&CpuSet>) {
    // An earlier core on this thread may have panicked.
    OPEN.take();
    if let Some(&cpus) = cpus {
        // If this fails, the thread shares the core's processor, which is only slower.
        submit(Box::new(move || _ = sched_setaffinity(None, &cpus)));
    }
}

/// Whether glommio's reactor should run now, and then [`collect`].
pub(super) fn is_due() -> bool {
    FINISHED.get() >= FINISHED_MAX
}

/// Forgets the jobs whose end the reactor has reported. Returns whether those were all.
pub(super) fn collect() -> bool {
    FINISHED.set(0);
    OPEN.with_borrow_mut(|open| {
        while open.pop_front_if(|job| job.now_or_never().is_some()).is_some() {}
        open.is_empty()
    })
}
