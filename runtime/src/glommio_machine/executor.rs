//! A core's glommio executor, and the one task on it, which is the core's loop.
//!
//! Invariant: glommio never parks. It would interrupt all other cores with `membarrier`, and it
//! would not hear of the core's ring. The loop sleeps on that ring instead.

use super::locked_memory::{BufferPool, patiently};
use super::{helper, ring};
use crate::dispatch::Machine;
use crate::lanes::{Lanes, Next};
use crate::task::Work;
use futures_util::{pending, poll};
use glommio::timer::Timer;
use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};
use rustix::thread::CpuSet;
use std::io;
use std::time::{Duration, Instant};

/// glommio's preemption timer must never fire. If it fires while the operating system has stopped
/// the thread just before a task, glommio concludes that no task is ready, and parks for good.
const PREEMPT_AFTER: Duration = Duration::from_hours(100 * 365 * 24);
/// Entries of glommio's rings. It also preempts after so many completions, and one run of its
/// reactor causes three.
pub(super) const RING_DEPTH: u32 = 8;

/// Does `work` on this thread, and runs the helper thread on `helper_cpus`. If the executor does
/// not start, the caller keeps the work.
pub(crate) fn run(
    helper_cpus: Option<&CpuSet>,
    pool: BufferPool,
    cores: usize,
    work: &mut Option<Work>,
) -> io::Result<()> {
    let _entered = Machine::Glommio.enter();
    let ring = patiently(cores, ring::open)?;
    let (executor, allocated) = patiently(cores, || pool.allocate(make_executor))?;
    let work = work.take().expect("the caller has work");
    let work = Box::pin(helper::beside(work, helper_cpus.copied()));
    executor.run(async {
        let _unused = allocated.release_pages();
        let lanes = Lanes::begin(ring.rouser(), work);
        while let Some(next) = lanes.turn(ring::before_task) {
            if helper::take_need_of_reactor() {
                run_reactor().await;
                ring::take_events(Next::Look)?;
            } else {
                ring::take_events(next)?;
            }
        }
        Ok(())
    })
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
