//! The threads that make a core's blocking calls on files.
//!
//! Each kind of work has its own queue and threads, so that a write of the log never waits for a
//! thread behind a compaction. A thread starts when work finds no idle one, and ends with the core.
//! A core that uses no file has none.

use futures_channel::oneshot;
use rustix::thread::{CpuSet, sched_setaffinity};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

/// The kinds of work.
#[derive(Clone, Copy)]
pub(super) enum JobKind {
    /// Names, directories and closing. One thread does them in their order.
    Metadata,
    SyncedWrite,
    /// Other writes, syncs, and the reservation of space.
    Write,
    /// Reads and opening.
    Read,
}

impl JobKind {
    /// The name of the kind's threads, and how many a core has at most.
    fn threads(self) -> (&'static str, usize) {
        match self {
            Self::Metadata => ("file-metadata", 1),
            Self::SyncedWrite => ("file-synced", 4),
            Self::Write => ("file-write", 4),
            Self::Read => ("file-read", 8),
        }
    }
}

/// The file threads of a core.
pub(super) struct FileThreads {
    pools: [ThreadPool; 4],
    /// Where the threads of a pinned core run.
    cpus: Option<CpuSet>,
}

#[derive(Default)]
struct ThreadPool {
    queue: Arc<Queue>,
    threads: RefCell<Vec<JoinHandle<()>>>,
}

#[derive(Default)]
struct Queue {
    /// `None` tells one thread to end.
    jobs: Mutex<VecDeque<Option<Job>>>,
    has_jobs: Condvar,
    /// Jobs that wait or run. Each leaves the count before it answers, so that jobs which follow
    /// each other need only one thread.
    unfinished: AtomicUsize,
}

type Job = Box<dyn FnOnce(&Queue) + Send>;

impl FileThreads {
    pub(super) fn new(cpus: Option<CpuSet>) -> Self {
        Self { pools: Default::default(), cpus }
    }

    /// Hands `work` to a thread, which does it even if the receiver is dropped.
    ///
    /// # Errors
    /// When no thread of that kind runs and none can be started.
    pub(super) fn submit<T: Send + 'static>(
        &self,
        kind: JobKind,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<oneshot::Receiver<T>> {
        let (answer, answered) = oneshot::channel();
        let job = move |queue: &Queue| {
            let result = work();
            queue.unfinished.fetch_sub(1, Ordering::Relaxed);
            // The caller may have stopped waiting; ignore the error.
            let _ = answer.send(result);
        };
        self.push(kind, Box::new(job))?;
        Ok(answered)
    }

    fn push(&self, kind: JobKind, job: Job) -> io::Result<()> {
        let ThreadPool { queue, threads } = &self.pools[kind as usize];
        let (mut threads, (name, threads_max)) = (threads.borrow_mut(), kind.threads());
        if threads.len() < threads_max && threads.len() <= queue.unfinished.load(Ordering::Relaxed)
        {
            let (queue, cpus) = (queue.clone(), self.cpus);
            match thread::Builder::new().name(name.to_owned()).spawn(move || queue.serve(cpus)) {
                Ok(thread) => threads.push(thread),
                Err(error) if threads.is_empty() => return Err(error),
                // The job waits for one of the threads that run.
                Err(_) => {}
            }
        }
        queue.unfinished.fetch_add(1, Ordering::Relaxed);
        queue.push(Some(job));
        Ok(())
    }

    /// Waits until all work is done and all threads have ended.
    pub(super) fn finish(&self) {
        for ThreadPool { queue, threads } in &self.pools {
            let threads = threads.take();
            for _ in &threads {
                queue.push(None);
            }
            for thread in threads {
                // The task that waited for a thread that panicked has got an error.
                let _ = thread.join();
            }
        }
    }
}

impl Queue {
    fn push(&self, job: Option<Job>) {
        self.lock().push_back(job);
        self.has_jobs.notify_one();
    }

    fn serve(&self, cpus: Option<CpuSet>) {
        if let Some(cpus) = cpus {
            // If this fails, the thread shares the core's processor, which is only slower.
            let _ = sched_setaffinity(None, &cpus);
        }
        while let Some(job) = self.next() {
            job(self);
        }
    }

    fn next(&self) -> Option<Job> {
        let waited = self.has_jobs.wait_while(self.lock(), |jobs| jobs.is_empty());
        waited.unwrap_or_else(PoisonError::into_inner).pop_front().flatten()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Option<Job>>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
