//! Runs an async benchmark on a core of its own.
//!
//! Files and sockets belong to their executor, so one executor must last through all samples.
//! Criterion's thread sends it a number of iterations, and gets back the time that they took.

use criterion::Bencher;
use pinion_runtime::{executor, now};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Makes a routine for criterion. Its first call starts `benchmark`, which sets up, measures with
/// its [`Sampler`], and cleans up. Dropping the routine waits for the end.
pub(crate) fn on_core(
    benchmark: impl AsyncFnOnce(Sampler) + Copy + Send + 'static,
) -> impl FnMut(&mut Bencher<'_>) {
    let mut core = None;
    move |bencher| core.get_or_insert_with(|| Core::start(benchmark)).measure(bencher)
}

/// The async counterpart of criterion's [`Bencher`]. Its methods return after the last sample.
pub(crate) struct Sampler {
    iterations: flume::Receiver<u64>,
    times: flume::Sender<Duration>,
}

impl Sampler {
    /// Measures `routine`, which gets the number of the iteration, counted over all samples.
    pub(crate) async fn run(self, mut routine: impl AsyncFnMut(u64)) {
        let mut done = 0;
        while let Ok(iterations) = self.iterations.recv_async().await {
            let start = now();
            for number in done..done + iterations {
                routine(number).await;
            }
            self.times.send(start.elapsed()).unwrap();
            done += iterations;
        }
    }

    /// Measures a `routine` that returns how much of its time counts.
    pub(crate) async fn run_timed(self, mut routine: impl AsyncFnMut() -> Duration) {
        while let Ok(iterations) = self.iterations.recv_async().await {
            let mut time = Duration::ZERO;
            for _ in 0..iterations {
                time += routine().await;
            }
            self.times.send(time).unwrap();
        }
    }
}

/// Criterion's end of a running benchmark.
pub(crate) struct Core {
    // Fields are dropped in order: the closed channel ends the thread, which is then joined.
    iterations: flume::Sender<u64>,
    times: flume::Receiver<Duration>,
    _thread: Joined,
}

impl Core {
    /// Starts `benchmark`, and waits until it has set up.
    pub(crate) fn start(benchmark: impl AsyncFnOnce(Sampler) + Send + 'static) -> Self {
        let (iterations, asked) = flume::bounded(1);
        let (measured, times) = flume::bounded(1);
        let sampler = Sampler { iterations: asked, times: measured };
        let run = move || executor::block_on(async move { benchmark(sampler).await }).unwrap();
        let thread = thread::Builder::new().name("benchmark".to_owned()).spawn(run).unwrap();
        let core = Self { iterations, times, _thread: Joined(Some(thread)) };
        // Otherwise criterion would take the set-up for the time of the first iteration.
        core.sample(0);
        core
    }

    /// Gives criterion one sample.
    pub(crate) fn measure(&self, bencher: &mut Bencher<'_>) {
        bencher.iter_custom(|iterations| self.sample(iterations));
    }

    fn sample(&self, iterations: u64) -> Duration {
        self.iterations.send(iterations).expect("the benchmark has failed");
        self.times.recv().expect("the benchmark has failed")
    }
}

/// Joins a thread when it is dropped, so that a check after the last sample can fail the program.
struct Joined(Option<JoinHandle<()>>);

impl Drop for Joined {
    fn drop(&mut self) {
        let has_failed = self.0.take().is_some_and(|thread| thread.join().is_err());
        assert!(!has_failed || thread::panicking(), "the benchmark has failed");
    }
}
