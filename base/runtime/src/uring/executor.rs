//! A core's glommio executor, and the one task on it, which is the core's loop.
//!
//! Invariant: glommio never parks. It would interrupt all other cores with `membarrier`, and it
//! would not hear of the core's ring. The loop sleeps on that ring instead.

use super::locked_memory::{BufferPool, patiently};
use super::{helper, ring};
use crate::dispatch::Backend;
use crate::event_loop::EventLoop;
use crate::task::Work;
use futures_util::{pending, poll};
use glommio::timer::Timer;
use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};
use rustix::thread::CpuSet;
use std::io;
use std::sync::Once;
use std::time::{Duration, Instant};

/// glommio's preemption timer must never fire. If it fires while the operating system has stopped
/// the thread just before a task, glommio concludes that no task is ready, and parks for good.
const PREEMPT_AFTER: Duration = Duration::from_hours(100 * 365 * 24);
/// Entries of glommio's rings. It also preempts after so many completions, and one run of its
/// reactor causes three.
pub(super) const RING_DEPTH: u32 = 8;
/// How often a core that ends looks whether its helper thread is still at work.
const END_WAIT: Duration = Duration::from_millis(1);

/// Does `work` on this thread, and runs the helper thread on `helper_cpus`. If the executor does
/// not start, the caller keeps the work.
pub(crate) fn run(
    helper_cpus: Option<&CpuSet>,
    pool: BufferPool,
    cores: usize,
    work: &mut Option<Work>,
) -> io::Result<()> {
    let _entered = Backend::Glommio.enter();
    let ring = patiently(cores, ring::open)?;
    let (executor, allocated) = patiently(cores, || pool.allocate(make_executor))?;
    let work = work.take().expect("the caller has work");
    executor.run(async {
        let _unused = allocated.release_pages();
        helper::begin(helper_cpus);
        let ran = run_tasks(EventLoop::begin(ring.rouser(), work)).await;
        drop(ring);
        // The helper thread panics if the executor is gone before its last job.
        let mut pause = Duration::ZERO;
        while !helper::collect() {
            std::thread::sleep(std::mem::replace(&mut pause, END_WAIT));
            run_reactor().await;
        }
        ran
    })
}

/// The core's loop. It ends with the main task, and drops the others.
async fn run_tasks(event_loop: EventLoop) -> io::Result<()> {
    while let Some(next) = event_loop.iterate(ring::before_task) {
        if helper::is_due() {
            run_reactor().await;
            helper::collect();
        }
        ring::take_events(next)?;
    }
    Ok(())
}

/// Lets glommio ask the kernel for its operations. It does so once in a process, on a ring, and
/// would remember a passing shortage of locked memory for ever.
pub(super) fn probe_kernel() {
    static PROBED: Once = Once::new();
    PROBED.call_once(|| drop(make_executor(0)));
}

/// The thread is pinned already. glommio's own placement would read all of the machine's topology
/// for each core, and panics where a container hides it.
fn make_executor(pool_bytes: usize) -> io::Result<LocalExecutor> {
    let builder = LocalExecutorBuilder::new(Placement::Unbound)
        .io_memory(pool_bytes)
        .ring_depth(RING_DEPTH as usize)
        .preempt_timer(PREEMPT_AFTER);
    Ok(builder.make()?)
}

/// Lets glommio's reactor run once. It parks unless it finds an event, so it gets a timer that has
/// expired since it was set.
async fn run_reactor() {
    let mut wait = Duration::from_micros(2);
    loop {
        let mut timer = Timer::new(wait);
        let set = Instant::now();
        if poll!(&mut timer).is_pending() {
            while set.elapsed() <= wait {
                std::hint::spin_loop();
            }
            return pending!();
        }
        wait *= 2;
    }
}
